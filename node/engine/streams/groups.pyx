# cython: language_level=3, boundscheck=False, wraparound=False, cdivision=True
"""Consumer groups: which consumer read which entries of a stream, and which are not acknowledged yet.

An entry that was delivered but not acknowledged is *pending*. The group stores its `Delivery`, and the
consumer that got it last stores its ID, both sorted by ID. A pending entry may have been deleted from the
stream since. An entry released with XNACK stays pending, without an owner, until it is claimed.

An entry does not store which groups refer to it. To find out, each group's pending entries are searched.

A group counts the entries it has read, which gives the number still waiting for it (its *lag*), as long as
the count is exact. Deleting an entry that the group has not read yet makes the count unknown. It becomes
known again at a position whose number is certain: before the first entry, at the first, or at the last.

A snapshot's shadow (shadows.pyx) shares the chunks of pending entries, so the functions that change them take the
stream's shadow, or NULL. It has its own structs of groups and consumers, but reads their names in the live ones, which
are therefore left to it when they are removed.

Source: https://redis.io/docs/data-types/streams/, "Consumer groups"; t_stream.c of Redis 7.4 for counting.
"""

from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint32_t, uint64_t

from node.engine.core.memory cimport free
from node.engine.core.shadows cimport kept_copy, leave_part, shadow_of
from node.engine.streams.ages cimport ages_bytes, close_ages, copy_ages, drop_age, put_age
from node.engine.streams.ids cimport LAST_ID
from node.engine.streams.names cimport Name, add_name, find_name, share_names, take_name
from node.engine.streams.order cimport (
    Position, add_to_shared, close_shared, copy_order, defragment_order, entry_at, id_of, look_up, move_on, open_order,
    order_bytes, seek, share_order, take_from_shared, to_first, unshare_chunks,
)

cdef enum:
    CLOSED_ENTRIES = 1000  # pending entries, consumers and groups freed per step


# Groups and consumers


cdef Group* add_group(Stream* stream, const char* text, size_t size, StreamId last_id, int64_t entries_read) noexcept nogil:
    """Adds a group; NULL if the name already exists."""
    cdef Group* group = <Group*> add_name(&stream.groups, text, size, sizeof(Group))
    if group != NULL:
        group.last_id, group.entries_read = last_id, entries_read
        group.consumers.items = NULL
        group.consumers.count = group.consumers.capacity = 0
        open_order(&group.pending, sizeof(Delivery))
        group.ages = NULL
    return group


cdef void _free_consumer(Shadow* shadow, Consumer* consumer) noexcept nogil:
    close_shared(shadow, &consumer.pending)
    if shadow == NULL or not leave_part(shadow, consumer):
        free(consumer)


cdef void _free_group(Shadow* shadow, Group* group) noexcept nogil:
    cdef uint32_t at
    for at in range(group.consumers.count):
        _free_consumer(shadow, <Consumer*> group.consumers.items[at])
    free(group.consumers.items)
    close_shared(shadow, &group.pending)
    close_ages(shadow, group)
    if shadow == NULL or not leave_part(shadow, group):
        free(group)


cdef bint remove_group(Stream* stream, const char* text, size_t size) noexcept nogil:
    """Removes a group; False if it does not exist."""
    cdef Group* group = <Group*> take_name(&stream.groups, text, size)
    if group == NULL:
        return False
    _free_group(shadow_of(&stream.head), group)
    return True


cdef Consumer* add_consumer(Group* group, const char* text, size_t size, int64_t now_ms) noexcept nogil:
    """Adds a consumer; NULL if the name already exists."""
    cdef Consumer* consumer = <Consumer*> add_name(&group.consumers, text, size, sizeof(Consumer))
    if consumer != NULL:
        consumer.seen_ms, consumer.active_ms = now_ms, NEVER_MS
        open_order(&consumer.pending, sizeof(StreamId))
    return consumer


cdef int64_t remove_consumer(Shadow* shadow, Group* group, const char* text, size_t size) noexcept nogil:
    """Removes a consumer and its pending entries; returns how many, or -1 if it does not exist."""
    cdef Consumer* consumer = <Consumer*> take_name(&group.consumers, text, size)
    cdef int64_t forgotten
    cdef StreamId id
    cdef Position position
    if consumer == NULL:
        return -1
    forgotten = consumer.pending.count
    to_first(&position)
    while position.chunk < consumer.pending.size:
        id = id_of(entry_at(&consumer.pending, &position))
        if group.ages != NULL:
            drop_age(shadow, group, <const Delivery*> look_up(&group.pending, id))
        take_from_shared(shadow, &group.pending, id)
        move_on(&consumer.pending, &position)
    _free_consumer(shadow, consumer)
    return forgotten


# Deliveries


cdef Delivery* add_delivery(
    Shadow* shadow, Group* group, StreamId id, Consumer* consumer, int64_t time_ms, int64_t count
) noexcept nogil:
    """Makes an entry pending. It must not be pending already."""
    cdef Delivery* delivery = <Delivery*> add_to_shared(shadow, &group.pending, id)
    delivery.consumer, delivery.time_ms, delivery.count = consumer, time_ms, count
    if consumer != NULL:
        add_to_shared(shadow, &consumer.pending, id)
    put_age(shadow, group, delivery)
    return delivery


cdef Delivery* deliver(Shadow* shadow, Group* group, StreamId id, Consumer* consumer, int64_t now_ms) noexcept nogil:
    """Records a first delivery to `consumer`. If the entry is already pending, `consumer` takes it over."""
    cdef Delivery* delivery = <Delivery*> look_up(&group.pending, id)
    if delivery == NULL:
        return add_delivery(shadow, group, id, consumer, now_ms, 1)
    delivery = hand_over(shadow, group, delivery, consumer, now_ms)
    delivery.count = 1
    return delivery


cdef Delivery* hand_over(Shadow* shadow, Group* group, Delivery* delivery, Consumer* consumer, int64_t time_ms) noexcept nogil:
    """Sets a pending entry's owner and the time of its last delivery. Returns its new address, where it may be changed.

    `consumer` may be NULL only in a group that tracks ages.
    """
    if shadow != NULL:
        unshare_chunks(shadow, &group.pending, delivery.id)
        delivery = <Delivery*> look_up(&group.pending, delivery.id)
    drop_age(shadow, group, delivery)
    if delivery.consumer != consumer:
        if delivery.consumer != NULL:
            take_from_shared(shadow, &delivery.consumer.pending, delivery.id)
        if consumer != NULL:
            add_to_shared(shadow, &consumer.pending, delivery.id)
        delivery.consumer = consumer
    delivery.time_ms = time_ms
    put_age(shadow, group, delivery)
    return delivery


cdef bint acknowledge(Shadow* shadow, Group* group, StreamId id) noexcept nogil:
    """Removes an entry from the pending entries; returns whether it was pending."""
    cdef const Delivery* delivery = <const Delivery*> look_up(&group.pending, id)
    if delivery == NULL:
        return False
    drop_age(shadow, group, delivery)
    if delivery.consumer != NULL:
        take_from_shared(shadow, &delivery.consumer.pending, id)
    take_from_shared(shadow, &group.pending, id)
    return True


# References to entries


cdef bint is_referred_to(const Names* groups, StreamId id) noexcept nogil:
    """Whether any group has not read the entry yet, or has it pending."""
    cdef const Group* group
    cdef uint32_t at
    for at in range(groups.count):
        group = <const Group*> groups.items[at]
        if group.last_id < id or look_up(&group.pending, id) != NULL:
            return True
    return False


cdef StreamId next_pending(const Names* groups, StreamId low) noexcept nogil:
    """The first ID from `low` on that is pending in any group, LAST_ID when there is none."""
    cdef StreamId found = LAST_ID
    cdef const Group* group
    cdef Position position
    cdef uint32_t at
    for at in range(groups.count):
        group = <const Group*> groups.items[at]
        seek(&group.pending, low, &position)
        if position.chunk < group.pending.size:
            found = min(found, id_of(entry_at(&group.pending, &position)))
    return found


cdef StreamId delivered_to_all(const Names* groups) noexcept nogil:
    """The ID up to which every group has read."""
    cdef StreamId last = LAST_ID
    cdef uint32_t at
    for at in range(groups.count):
        last = min(last, (<const Group*> groups.items[at]).last_id)
    return last


# Counting


cdef inline bint _goes_on_from(const Stream* stream, StreamId id) noexcept nogil:
    """Whether the stream is certain to still hold every entry added after `id`."""
    return stream.length > 0 and stream.first_id <= id and stream.max_deleted_id < id


cdef void advance(const Stream* stream, Group* group, StreamId id) noexcept nogil:
    """Moves the group's position forward to `id`, an entry that is being delivered."""
    if group.entries_read != NOT_KNOWN and _goes_on_from(stream, group.last_id):
        group.entries_read += group.entries_read < INT64_MAX
    elif stream.entries_added:
        group.entries_read = entries_up_to(stream, id)
    group.last_id = id


cdef int64_t lag_of(const Stream* stream, const Group* group) noexcept nogil:
    """The number of entries not yet delivered to a group; INT64_MIN if it cannot be determined. A wrong
    ENTRIESREAD can make it negative.

    Follows Redis 7.4. Earlier versions kept counting entries that were deleted or trimmed unread.
    """
    cdef int64_t read
    if not stream.length:
        return 0
    if group.entries_read != NOT_KNOWN and _goes_on_from(stream, group.last_id):
        return stream.entries_added - group.entries_read
    read = entries_up_to(stream, group.last_id)
    return INT64_MIN if read == NOT_KNOWN else stream.entries_added - read


cdef int64_t entries_up_to(const Stream* stream, StreamId id) noexcept nogil:
    """The number of entries ever added with IDs up to `id`; NOT_KNOWN if it cannot be determined."""
    if not stream.entries_added:
        return 0
    if id == stream.last_id or (not stream.length and id < stream.last_id):
        return stream.entries_added
    if id > stream.last_id:
        return NOT_KNOWN
    if stream.max_deleted_id < stream.first_id or not stream.max_deleted_id:
        if id < stream.first_id:
            return stream.entries_added - stream.length
        if id == stream.first_id:
            return stream.entries_added - stream.length + 1
    return NOT_KNOWN


# Copying, freeing, memory usage


cdef void _copy_group(const Group* group, Group* other) noexcept nogil:
    cdef const Consumer* consumer
    cdef Consumer* copied
    cdef Delivery* delivery
    cdef Position position
    cdef uint32_t at
    copy_order(&group.pending, &other.pending)
    copy_ages(group, other)
    for at in range(group.consumers.count):
        consumer = <const Consumer*> group.consumers.items[at]
        copied = add_consumer(other, consumer.name.text, consumer.name.size, consumer.seen_ms)
        copied.active_ms = consumer.active_ms
        copy_order(&consumer.pending, &copied.pending)
    to_first(&position)
    while position.chunk < other.pending.size:
        delivery = <Delivery*> entry_at(&other.pending, &position)
        if delivery.consumer != NULL:
            delivery.consumer = <Consumer*> find_name(
                &other.consumers, delivery.consumer.name.text, delivery.consumer.name.size
            )
        move_on(&other.pending, &position)


cdef void copy_groups(const Names* groups, Names* others) noexcept nogil:
    """Copies the groups, with their consumers and deliveries, into `others`."""
    cdef const Group* group
    cdef Stream holder
    cdef uint32_t at
    holder.groups.items = NULL
    holder.groups.count = holder.groups.capacity = 0
    for at in range(groups.count):
        group = <const Group*> groups.items[at]
        _copy_group(group, add_group(&holder, group.name.text, group.name.size, group.last_id, group.entries_read))
    others[0] = holder.groups


cdef size_t count_group_parts(const Names* groups) noexcept nogil:
    """How many parts `share_groups` shares."""
    cdef size_t count = groups.count
    cdef const Group* group
    cdef uint32_t at, nth
    for at in range(groups.count):
        group = <const Group*> groups.items[at]
        count += group.consumers.count + group.pending.size + (0 if group.ages == NULL else group.ages.order.size)
        for nth in range(group.consumers.count):
            count += (<const Consumer*> group.consumers.items[nth]).pending.size
    return count


cdef void share_groups(Shadow* shadow, Names* old) noexcept nogil:
    cdef Group* group
    cdef uint32_t at, nth
    share_names(shadow, old)
    for at in range(old.count):
        old.items[at] = <Name*> kept_copy(shadow, old.items[at], sizeof(Group))
        group = <Group*> old.items[at]
        share_order(shadow, &group.pending)
        if group.ages != NULL:
            group.ages = <Ages*> kept_copy(shadow, group.ages, sizeof(Ages))
            share_order(shadow, &group.ages.order)
        share_names(shadow, &group.consumers)
        for nth in range(group.consumers.count):
            group.consumers.items[nth] = <Name*> kept_copy(shadow, group.consumers.items[nth], sizeof(Consumer))
            share_order(shadow, &(<Consumer*> group.consumers.items[nth]).pending)


cdef bint close_some_groups(Names* groups) noexcept nogil:
    """Frees a batch of groups, starting with the last; False when none are left."""
    cdef uint64_t freed = 0
    cdef Group* group
    while groups.count and freed < CLOSED_ENTRIES:
        groups.count -= 1
        group = <Group*> groups.items[groups.count]
        freed += 1 + group.consumers.count + group.pending.count
        _free_group(NULL, group)
    if groups.count:
        return True
    free(groups.items)
    groups.items = NULL
    return False


cdef size_t groups_bytes(const Names* groups) noexcept nogil:
    """The memory used by the groups."""
    cdef size_t total = groups.capacity * sizeof(Name*)
    cdef const Group* group
    cdef const Consumer* consumer
    cdef uint32_t at, nth
    for at in range(groups.count):
        group = <const Group*> groups.items[at]
        total += sizeof(Group) + group.name.size + group.consumers.capacity * sizeof(Name*) + order_bytes(&group.pending)
        total += ages_bytes(group)
        for nth in range(group.consumers.count):
            consumer = <const Consumer*> group.consumers.items[nth]
            total += sizeof(Consumer) + consumer.name.size + order_bytes(&consumer.pending)
    return total


cdef bint defragment_group(Group* group, Progress* progress) noexcept nogil:
    """One step; False at the end. `progress.item` counts the consumers' pending entries, then the group's, then their ages."""
    cdef Order* order
    if progress.item < group.consumers.count:
        order = &(<Consumer*> group.consumers.items[progress.item]).pending
    elif progress.item == group.consumers.count:
        order = &group.pending
    elif progress.item == group.consumers.count + 1 and group.ages != NULL:
        order = &group.ages.order
    else:
        return False
    if not defragment_order(order, progress):
        progress.item, progress.chunk = progress.item + 1, 0
    return True
