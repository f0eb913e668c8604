"""The arguments of every Redis 7.2 command (and of 7.4's commands for hash field TTLs), one line each, in the
notation of `node.registry.syntax`. An indented line continues the previous one. Commands that are not
implemented yet already have their line.

The source is src/commands/*.json of those versions. From Redis 8: CLUSTER SLOT-STATS, DELEX, DIGEST, HGETDEL,
HGETEX, HSETEX, HOTKEYS, MSETEX, INCREX, XACKDEL, XCFGSET, XDELEX, XIDMPRECORD, XNACK, the array commands, the
newer SET conditions, BITOP operations and stream options, and AGGREGATE COUNT. From Valkey 9: COMMANDLOG,
DELIFEQ, BYPOLYGON, NOSCORES, HSETEX's conditions on the key, and most filters of CLIENT LIST and CLIENT KILL.
"""

from functools import lru_cache

from node.registry.syntax import Argument, parse

_QUERY_OPTIONS = """[VERBATIM] [NOSTOPWORDS] [INKEYS keys=(count:i name...)]
    [INFIELDS fields=(count:i field...)] [SLOP slop:i] [INORDER] [LANGUAGE language] [SCORER scorer]
    [total=<WITHCOUNT | WITHOUTCOUNT>]"""
_REQUEST_OPTIONS = """[PARAMS params=(nargs:i pairs=(name value)...)] [TIMEOUT milliseconds:i]
    [shards=<ALLSHARDS | SOMESHARDS>] [DIALECT dialect:i]"""
_PIPELINE = """[LOAD load=<all=* | some=(nargs:i fields=(field [AS name])...)>]
    [GROUPBY groups=(nargs:i [property...] [REDUCE reducer=(function nargs:i [arg...] [AS name]),...]),...]
    [SORTBY sort=(nargs:i properties=(property [order=<ASC | DESC>])... [MAX max:i])]
    [APPLY apply=(expression [AS name]),...] [FILTER expression,...] [LIMIT limit=(offset:i count:i)]"""
_FIELDS = """fields=(field [AS name] kind=<text=(TEXT [WEIGHT weight:d] [NOSTEM] [PHONETIC matcher])
    | tag=(TAG [SEPARATOR separator] [CASESENSITIVE]) | NUMERIC | GEO
    | shape=(GEOSHAPE [system=<FLAT | SPHERICAL>]) | VECTOR vector=(algorithm=<FLAT | HNSW> nargs:i
    TYPE type DIM dimensions:i DISTANCE_METRIC metric=<L2 | IP | COSINE> [M links:i]
    [EF_CONSTRUCTION build-effort:i] [EF_RUNTIME effort:i] [EPSILON epsilon:d])>
    [WITHSUFFIXTRIE] [INDEXEMPTY] [INDEXMISSING] [sortable=(SORTABLE [UNF])] [NOINDEX])..."""

_LINES = f"""\
ACL|CAT [category]
ACL|DELUSER username...
ACL|DRYRUN username command [arg...]
ACL|GENPASS [bits:i]
ACL|GETUSER username
ACL|LOG [operation=<count:i | RESET>]
ACL|SETUSER username [rule...]
APPEND key:k value
ARCOUNT key:k
ARDEL key:k index:i...
ARDELRANGE key:k range=(start:i end:i)...
ARGET key:k index:i
ARGETRANGE key:k start:i end:i
ARGREP key:k start end predicate=<exact=(exact=EXACT string) | match=(match=MATCH string)
    | glob=(glob=GLOB pattern) | re=(re=RE pattern)>...
    [options=<AND | OR | LIMIT limit:i | WITHVALUES | NOCASE>...]
ARINFO key:k [FULL]
ARINSERT key:k value...
ARLASTITEMS key:k count:i [REV]
ARLEN key:k
ARMGET key:k index:i...
ARMSET key:k data=(index:i value)...
ARNEXT key:k
AROP key:k start:i end:i operation=<SUM | MIN | MAX | AND | OR | XOR | match=(match=MATCH value) | USED>
ARRING key:k size:i value...
ARSCAN key:k start:i end:i [LIMIT limit:i]
ARSEEK key:k index:i
ARSET key:k index:i value...
AUTH [username] password
BF.ADD key:k item
BF.CARD key:k
BF.DEBUG key:k
BF.EXISTS key:k item
BF.INFO key:k [field=<CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION>]
BF.INSERT key:k [CAPACITY capacity:i] [ERROR error:d] [EXPANSION expansion:i] [NOCREATE] [NONSCALING]
    ITEMS item...
BF.LOADCHUNK key:k iterator:i data
BF.MADD key:k item...
BF.MEXISTS key:k item...
BF.RESERVE key:k error:d capacity:i [EXPANSION expansion:i] [NONSCALING]
BF.SCANDUMP key:k iterator:i
BGSAVE [operation=<SCHEDULE | CANCEL>]
BITCOUNT key:k [range=(start:i end:i [unit=<BYTE | BIT>])]
BITFIELD key:k [operation=<GET get-block=(encoding offset:i) | write=([OVERFLOW overflow-block=<WRAP | SAT
    | FAIL>] write-operation=<SET set-block=(encoding offset:i value:i) | INCRBY incrby-block=(encoding
    offset:i increment:i)>)>...]
BITFIELD_RO key:k [GET get-block=(encoding offset:i),...]
BITOP operation=<AND | OR | XOR | NOT | DIFF | DIFF1 | ANDOR | ONE> destkey:k key:k...
BITPOS key:k bit:i [range=(start:i [end-unit-block=(end:i [unit=<BYTE | BIT>])])]
BITRANGEINTARRAY key:k start:i end:i [unit=<BYTE | BIT>] [LIMIT limit:i] [ZEROS]
BLMOVE source:k destination:k wherefrom=<LEFT | RIGHT> whereto=<LEFT | RIGHT> timeout:d
BLMOVEM source:k destination:k wherefrom=<LEFT | RIGHT> whereto=<LEFT | RIGHT> timeout:d
    [several=(amount=<COUNT count:i | EXACTLY count:i> ordering=<OBO | BULK>)]
BLMPOP timeout:d numkeys:i key:k... where=<LEFT | RIGHT> [COUNT count:i]
BLPOP key:k... timeout:d
BRPOP key:k... timeout:d
BRPOPLPUSH source:k destination:k timeout:d
BZMOVE source:k destination:k where=<MIN | MAX> timeout:d [COUNT count:i]
BZMPOP timeout:d numkeys:i key:k... where=<MIN | MAX> [COUNT count:i]
BZPOPMAX key:k... timeout:d
BZPOPMIN key:k... timeout:d
CF.ADD key:k item
CF.ADDNX key:k item
CF.COMPACT key:k
CF.COUNT key:k item
CF.DEBUG key:k
CF.DEL key:k item
CF.EXISTS key:k item
CF.INFO key:k
CF.INSERT key:k [CAPACITY capacity:i] [NOCREATE] ITEMS item...
CF.INSERTNX key:k [CAPACITY capacity:i] [NOCREATE] ITEMS item...
CF.LOADCHUNK key:k iterator:i data
CF.MEXISTS key:k item...
CF.RESERVE key:k capacity:i [BUCKETSIZE bucketsize:i] [MAXITERATIONS maxiterations:i] [EXPANSION expansion:i]
CF.SCANDUMP key:k iterator:i
CLIENT|CACHING mode=<YES | NO>
CLIENT|KILL filter=<old-format/ip:port | new-format=<ID client-id:i... | TYPE client-type=<NORMAL | MASTER |
    PRIMARY | SLAVE | REPLICA | PUBSUB> | USER username | ADDR addr/ip:port | LADDR laddr/ip:port | SKIPME
    skipme=<YES | NO> | MAXAGE maxage:i | NAME name | IDLE idle:i | FLAGS flags | LIB-NAME lib-name | LIB-VER
    lib-ver | DB db:i | CAPA capa | IP ip | NOT-TYPE not-client-type=<NORMAL | MASTER | PRIMARY | SLAVE |
    REPLICA | PUBSUB> | NOT-ID not-client-id:i... | NOT-USER not-username | NOT-ADDR not-addr/ip:port |
    NOT-LADDR not-laddr/ip:port | NOT-NAME not-name | NOT-FLAGS not-flags | NOT-LIB-NAME not-lib-name |
    NOT-LIB-VER not-lib-ver | NOT-DB not-db:i | NOT-CAPA not-capa | NOT-IP not-ip>...>
CLIENT|CAPA capability...
CLIENT|IMPORT-SOURCE enabled=<ON | OFF>
CLIENT|LIST [TYPE client-type=<NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id:i...] [USER username] [ADDR
    addr/ip:port] [LADDR laddr/ip:port] [SKIPME skipme=<YES | NO>] [MAXAGE maxage:i] [NAME name] [IDLE idle:i]
    [FLAGS flags] [LIB-NAME lib-name] [LIB-VER lib-ver] [DB db:i] [CAPA capa] [IP ip] [NOT-TYPE
    not-client-type=<NORMAL | MASTER | REPLICA | PUBSUB>] [NOT-ID not-client-id:i...] [NOT-USER not-username]
    [NOT-ADDR not-addr/ip:port] [NOT-LADDR not-laddr/ip:port] [NOT-NAME not-name] [NOT-FLAGS not-flags]
    [NOT-LIB-NAME not-lib-name] [NOT-LIB-VER not-lib-ver] [NOT-DB not-db:i] [NOT-CAPA not-capa] [NOT-IP
    not-ip]
CLIENT|NO-EVICT enabled=<ON | OFF>
CLIENT|NO-LIMIT enabled=<ON | OFF>
CLIENT|NO-TOUCH enabled=<ON | OFF>
CLIENT|PAUSE timeout:i [mode=<WRITE | ALL>]
CLIENT|REPLY action=<ON | OFF | SKIP>
CLIENT|SETINFO attr=<'lib-name' libname | 'lib-ver' libver>
CLIENT|SETNAME connection-name
CLIENT|TRACKING status=<ON | OFF> [REDIRECT client-id:i] [PREFIX prefix,...] [BCAST=BCAST] [OPTIN=OPTIN]
    [OPTOUT=OPTOUT] [NOLOOP=NOLOOP]
CLIENT|UNBLOCK client-id:i [unblock-type=<TIMEOUT | ERROR>]
CLUSTER|ADDSLOTS slot:i...
CLUSTER|ADDSLOTSRANGE range=(start-slot:i end-slot:i)...
CLUSTER|CANCELSLOTMIGRATIONS [all=ALL]
CLUSTER|COUNT-FAILURE-REPORTS node-id
CLUSTER|COUNTKEYSINSLOT slot:i
CLUSTER|DELSLOTS slot:i...
CLUSTER|DELSLOTSRANGE range=(start-slot:i end-slot:i)...
CLUSTER|FAILOVER [options=<FORCE | TAKEOVER>]
CLUSTER|FLUSHSLOT slot:i [flush-type=<ASYNC | SYNC>]
CLUSTER|FORGET node-id
CLUSTER|GETKEYSINSLOT slot:i count:i
CLUSTER|KEY [secret]
CLUSTER|KEYSLOT key
CLUSTER|LEAVE-PROXY-PORT milliseconds:i
CLUSTER|SHARE command subcommand arg...
CLUSTER|UNSHARE kind=<USER | DIRECTIVE> name
CLUSTER|MEET ip port:i [cluster-bus-port:i]
CLUSTER|MIGRATESLOTS migration-group=(slotsrange-token=SLOTSRANGE range=(start-slot:i end-slot:i)...
    node-token='NODE' node-id)...
CLUSTER|MIGRATION subcommand=<IMPORT import=(start-slot:i end-slot:i)... | CANCEL cancel=<ID task-id | ALL>
    | STATUS status=<ID task-id | ALL>>
CLUSTER|REPLICAS node-id
CLUSTER|REPLICATE args=<node-id | no-one=(no=NO one=ONE)>
CLUSTER|RESET [reset-type=<HARD | SOFT>]
CLUSTER|SET-CONFIG-EPOCH config-epoch:i
CLUSTER|SETSLOT slot:i subcommand=<IMPORTING importing/node-id | MIGRATING migrating/node-id | NODE
    node/node-id | STABLE> [TIMEOUT timeout:i]
CLUSTER|SLAVES node-id
CLUSTER|SLOT-STATS filter=<SLOTSRANGE slotsrange=(start-slot:i end-slot:i)
    | ORDERBY orderby=(metric [LIMIT limit:i] [order=<ASC | DESC>])>
CLUSTER|SYNCSLOTS subcommand=<SYNC sync=(task-id range=(start-slot:i end-slot:i)...) | RDBCHANNEL task-id
    | SNAPSHOT-EOF | STREAM-EOF | ACK ack=(state offset:i) | FAIL error | CONF conf=(option value)...>
CLUSTER|VOTERS [change=<SET set=(version:i [node-id...]) | force=(force-token=FORCE [node-id...])>]
CLUSTERSCAN cursor [MATCH match-pattern:p] [COUNT count:i] [TYPE type] [SLOT slot:i]
CMS.INCRBY key:k items=(item increment:i)...
CMS.INFO key:k
CMS.INITBYDIM key:k width:i depth:i
CMS.INITBYPROB key:k error:d probability:d
CMS.MERGE destination:k numkeys:i source:k... [WEIGHTS weight:i...]
CMS.QUERY key:k item...
COMMAND|DOCS [command-name...]
COMMAND|GETKEYS command [arg...]
COMMAND|GETKEYSANDFLAGS command [arg...]
COMMAND|INFO [command-name...]
COMMAND|LIST [FILTERBY filterby=<MODULE module-name | ACLCAT category | PATTERN pattern:p>]
COMMANDLOG|GET count:i type=<SLOW | LARGE-REQUEST | LARGE-REPLY>
COMMANDLOG|LEN type=<SLOW | LARGE-REQUEST | LARGE-REPLY>
COMMANDLOG|RESET type=<SLOW | LARGE-REQUEST | LARGE-REPLY>
CONFIG|GET parameter...
CONFIG|SET data=(parameter value)...
COPY source:k destination:k [DB destination-db:i] [REPLACE]
DECR key:k
DECRBY key:k decrement:i
DEL key:k...
DELEX key:k [condition=<IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest:i | IFDNE ifdne-digest:i>]
DELIFEQ key:k value
DIGEST key:k
DUMP key:k
ECHO message
EVAL script numkeys:i [key:k...] [arg...]
EVAL_RO script numkeys:i [key:k...] [arg...]
EVALSHA sha1 numkeys:i [key:k...] [arg...]
EVALSHA_RO sha1 numkeys:i [key:k...] [arg...]
EXISTS key:k...
EXPIRE key:k seconds:i [condition=<NX | XX | GT | LT>]
EXPIREAT key:k unix-time-seconds:t [condition=<NX | XX | GT | LT>]
EXPIRETIME key:k
FAILOVER [TO target=(host port:i [FORCE])] [ABORT] [TIMEOUT milliseconds:i]
FCALL function numkeys:i [key:k...] [arg...]
FCALL_RO function numkeys:i [key:k...] [arg...]
FLUSHALL [flush-type=<ASYNC | SYNC>]
FLUSHDB [flush-type=<ASYNC | SYNC>]
FT.AGGREGATE index query {_PIPELINE} [ADDSCORES]
    [cursor=(WITHCURSOR [COUNT count:i] [MAXIDLE milliseconds:i])] {_QUERY_OPTIONS} {_REQUEST_OPTIONS}
FT.ALIASADD alias index
FT.ALIASDEL alias
FT.ALIASLIST index
FT.ALIASUPDATE alias index
FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD {_FIELDS}
FT.CONFIG action=<GET option | set=(SET option value)>
FT.CREATE index [type=(ON type=<HASH | JSON>)] [prefixes=(PREFIX count:i prefix...)] [FILTER filter]
    [LANGUAGE language] [LANGUAGE_FIELD language-field] [SCORE score:d] [SCORE_FIELD score-field]
    [PAYLOAD_FIELD payload-field] [MAXTEXTFIELDS] [TEMPORARY seconds:i] [NOOFFSETS] [NOHL] [NOFIELDS]
    [NOFREQS] [stopwords=(STOPWORDS count:i [word...])] [SKIPINITIALSCAN] SCHEMA {_FIELDS}
FT.CURSOR action=<READ | DEL> index cursor-id:i [COUNT count:i] [MAXIDLE milliseconds:i]
FT.DICTADD dictionary word...
FT.DICTDEL dictionary word...
FT.DICTDUMP dictionary
FT.DROP index [KEEPDOCS]
FT.DROPINDEX index [DD]
FT.EXPLAIN index query [DIALECT dialect:i]
FT.EXPLAINCLI index query [DIALECT dialect:i]
FT.HYBRID index [count:i] SEARCH query [SCORER text-scorer/scorer] [YIELD_SCORE_AS text-score/name]
    VSIM field vector [method=<KNN knn=(nargs:i [K k:i] [EF_RUNTIME effort:i])
    | RANGE range=(nargs:i RADIUS radius:d [EPSILON epsilon:d])>] [FILTER filter]
    [YIELD_SCORE_AS vector-score/name] [COMBINE combine=(fusion=<RRF rrf=(nargs:i [CONSTANT constant:d])
    | LINEAR linear=(nargs:i [ALPHA alpha:d] [BETA beta:d])> [WINDOW window:i] [YIELD_SCORE_AS name])]
    [NOSORT] {_PIPELINE} {_REQUEST_OPTIONS}
FT.INFO index [shards=<ALLSHARDS | SOMESHARDS>]
FT.PROFILE index kind=<SEARCH | AGGREGATE | HYBRID> [LIMITED] QUERY query [option...]
FT.SEARCH index query [NOCONTENT] [RETURN return=(nargs:i fields=(field [AS name])...)]
    [SORTBY sort=(field [order=<ASC | DESC>])] [LIMIT limit=(offset:i count:i)]
    [scores=(WITHSCORES [EXPLAINSCORE])] [WITHPAYLOADS] [WITHSORTKEYS] [FILTER range=(field min max),...]
    [GEOFILTER circle=(field longitude:d latitude:d radius:d unit=<M | KM | MI | FT>),...]
    [summarize=(SUMMARIZE [FIELDS fields=(count:i field...)] [FRAGS fragments:i] [LEN length:i]
    [SEPARATOR separator])] [highlight=(HIGHLIGHT [FIELDS fields=(count:i field...)]
    [TAGS tags=(open close)])] {_QUERY_OPTIONS} {_REQUEST_OPTIONS}
FT.SPELLCHECK index query [DISTANCE distance:i] [terms=(TERMS use=<INCLUDE | EXCLUDE> dictionary)]
    [DIALECT dialect:i]
FT.SUGADD key:k string score:d [INCR] [PAYLOAD payload]
FT.SUGDEL key:k string
FT.SUGGET key:k prefix [FUZZY] [WITHSCORES] [WITHPAYLOADS] [MAX max:i]
FT.SUGLEN key:k
FT.SYNDUMP index
FT.SYNUPDATE index group [SKIPINITIALSCAN] term...
FT.TAGVALS index field [TIMEOUT timeout:i]
FT._MERGE definitions...
FUNCTION|DELETE library-name
FUNCTION|FLUSH [flush-type=<ASYNC | SYNC>]
FUNCTION|LIST [LIBRARYNAME library-name-pattern] [WITHCODE]
FUNCTION|LOAD [REPLACE] function-code
FUNCTION|RESTORE serialized-value [policy=<FLUSH | APPEND | REPLACE>]
GEOADD key:k [condition=<NX | XX>] [change=CH] data=(longitude:d latitude:d member)...
GEODIST key:k member1 member2 [unit=<'m' | 'km' | 'ft' | 'mi'>]
GEOHASH key:k [member...]
GEOPOS key:k [member...]
GEORADIUS key:k longitude:d latitude:d radius:d unit=<'m' | 'km' | 'ft' | 'mi'> [WITHCOORD] [WITHDIST]
    [WITHHASH] [count-block=(COUNT count:i [ANY])] [order=<ASC | DESC>] [store=<STORE storekey:k/key |
    STOREDIST storedistkey:k/key>]
GEORADIUS_RO key:k longitude:d latitude:d radius:d unit=<'m' | 'km' | 'ft' | 'mi'> [WITHCOORD] [WITHDIST]
    [WITHHASH] [count-block=(COUNT count:i [ANY])] [order=<ASC | DESC>]
GEORADIUSBYMEMBER key:k member radius:d unit=<'m' | 'km' | 'ft' | 'mi'> [WITHCOORD] [WITHDIST] [WITHHASH]
    [count-block=(COUNT count:i [ANY])] [order=<ASC | DESC>] [store=<STORE storekey:k/key | STOREDIST
    storedistkey:k/key>]
GEORADIUSBYMEMBER_RO key:k member radius:d unit=<'m' | 'km' | 'ft' | 'mi'> [WITHCOORD] [WITHDIST]
    [WITHHASH] [count-block=(COUNT count:i [ANY])] [order=<ASC | DESC>]
GEOSEARCH key:k from=<FROMMEMBER member | FROMLONLAT fromlonlat=(longitude:d latitude:d)>
    by=<circle=(BYRADIUS radius:d unit=<'m' | 'km' | 'ft' | 'mi'>) | box=(BYBOX width:d height:d unit=<'m'
    | 'km' | 'ft' | 'mi'>) | polygon=(BYPOLYGON num-vertices:i vertices=(longitude:d latitude:d)...)>
    [order=<ASC | DESC>] [count-block=(COUNT count:i [ANY])] [WITHCOORD] [WITHDIST] [WITHHASH]
GEOSEARCHSTORE destination:k source:k from=<FROMMEMBER member | FROMLONLAT fromlonlat=(longitude:d
    latitude:d)> by=<circle=(BYRADIUS radius:d unit=<'m' | 'km' | 'ft' | 'mi'>) | box=(BYBOX width:d
    height:d unit=<'m' | 'km' | 'ft' | 'mi'>) | polygon=(BYPOLYGON num-vertices:i vertices=(longitude:d
    latitude:d)...)> [order=<ASC | DESC>] [count-block=(COUNT count:i [ANY])]
    [STOREDIST]
GET key:k
GETBIT key:k offset:i
GETDEL key:k
GETEX key:k [expiration=<EX seconds:i | PX milliseconds:i | EXAT unix-time-seconds:t | PXAT
    unix-time-milliseconds:t | PERSIST>]
GETRANGE key:k start:i end:i
GETSET key:k value
HDEL key:k field...
HELLO [arguments=(protover:i [AUTH auth=(username password)] [SETNAME clientname])]
HEXISTS key:k field
HEXPIRE key:k seconds:i [condition=<NX | XX | GT | LT>] FIELDS fields=(numfields:i field...)
HEXPIREAT key:k unix-time-seconds:t [condition=<NX | XX | GT | LT>] FIELDS fields=(numfields:i field...)
HEXPIRETIME key:k FIELDS fields=(numfields:i field...)
HGET key:k field
HGETALL key:k
HGETDEL key:k FIELDS fields=(numfields:i field...)
HGETEX key:k [expiration=<EX seconds:i | PX milliseconds:i | EXAT unix-time-seconds:t
    | PXAT unix-time-milliseconds:t | PERSIST>] FIELDS fields=(numfields:i field...)
HIMPORT|DISCARD fieldset-name
HIMPORT|PREPARE fieldset-name field...
HIMPORT|SET key:k fieldset-name value...
HINCRBY key:k field increment:i
HINCRBYFLOAT key:k field increment:d
HKEYS key:k
HLEN key:k
HMGET key:k field...
HMSET key:k data=(field value)...
HOTKEYS|START METRICS metrics=(count:i [CPU] [NET]) [COUNT k:i] [DURATION seconds:i] [SAMPLE ratio:i]
    [SLOTS slots=(count:i slot:i...)]
HPERSIST key:k FIELDS fields=(numfields:i field...)
HPEXPIRE key:k milliseconds:i [condition=<NX | XX | GT | LT>] FIELDS fields=(numfields:i field...)
HPEXPIREAT key:k unix-time-milliseconds:t [condition=<NX | XX | GT | LT>] FIELDS fields=(numfields:i
    field...)
HPEXPIRETIME key:k FIELDS fields=(numfields:i field...)
HPTTL key:k FIELDS fields=(numfields:i field...)
HRANDFIELD key:k [options=(count:i [WITHVALUES])]
HSCAN key:k cursor:i [MATCH pattern:p] [COUNT count:i] [NOVALUES]
HSET key:k data=(field value)...
HSETEX key:k [key-condition=<NX | XX>] [condition=<FNX | FXX>] [expiration=<EX seconds:i | PX milliseconds:i
    | EXAT unix-time-seconds:t | PXAT unix-time-milliseconds:t | KEEPTTL>] FIELDS fields=(numfields:i
    data=(field value)...)
HSETNX key:k field value
HSTRLEN key:k field
HTTL key:k FIELDS fields=(numfields:i field...)
HVALS key:k
INCR key:k
INCRBY key:k increment:i
INCRBYFLOAT key:k increment:d
INCREX key:k [increment=<BYFLOAT float:d | BYINT integer:i>] [SATURATE] [LBOUND lowerbound]
    [UBOUND upperbound] [expiration=<EX seconds:i | PX milliseconds:i | EXAT unix-time-seconds:t | PXAT
    unix-time-milliseconds:t | PERSIST>] [ENX]
INFO [section...]
JSON.ARRAPPEND key:k [path] value...
JSON.ARRINDEX key:k path value [range=(start:i [stop:i])]
JSON.ARRINSERT key:k path index:i value...
JSON.ARRLEN key:k [path]
JSON.ARRPOP key:k [FORMAT format=<STRINGS | EXPAND1 | EXPAND>] [place=(path [index:i])]
JSON.ARRTRIM key:k path start:i stop:i
JSON.CLEAR key:k [path]
JSON.DEBUG subcommand=<memory=(MEMORY key:k [path]) | HELP>
JSON.DEL key:k [path]
JSON.FORGET key:k [path]
JSON.GET key:k [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format=<STRING | EXPAND1 | EXPAND>]
    [path...]
JSON.MERGE key:k path value
JSON.MGET key:k... path
JSON.MSET triplet=(key:k path value)...
JSON.NUMINCRBY key:k path value:d
JSON.NUMMULTBY key:k path value:d
JSON.NUMPOWBY key:k path value:d
JSON.OBJKEYS key:k [path]
JSON.OBJLEN key:k [path]
JSON.RESP key:k [path]
JSON.SET key:k path value [condition=<NX | XX>] [FPHA fpha-type=<FP16 | BF16 | FP32 | FP64>]
JSON.STRAPPEND key:k [path] value
JSON.STRLEN key:k [path]
JSON.TOGGLE key:k path
JSON.TYPE key:k [path]
KEYS pattern:p
LATENCY|GRAPH event
LATENCY|HISTOGRAM [command...]
LATENCY|HISTORY event
LATENCY|RESET [event...]
LCS key1:k key2:k0 [LEN] [IDX] [MINMATCHLEN min-match-len:i] [WITHMATCHLEN]
LINDEX key:k index:i
LINSERT key:k where=<BEFORE | AFTER> pivot element
LLEN key:k
LMOVE source:k destination:k wherefrom=<LEFT | RIGHT> whereto=<LEFT | RIGHT>
LMOVEM source:k destination:k wherefrom=<LEFT | RIGHT> whereto=<LEFT | RIGHT>
    [several=(amount=<COUNT count:i | EXACTLY count:i> ordering=<OBO | BULK>)]
LMPOP numkeys:i key:k... where=<LEFT | RIGHT> [COUNT count:i]
LOLWUT [VERSION version:i]
LPOP key:k [count:i]
LPOS key:k element [RANK rank:i] [COUNT num-matches:i] [MAXLEN len:i]
LPUSH key:k element...
LPUSHX key:k element...
LRANGE key:k start:i stop:i
LREM key:k count:i element
LSET key:k index:i element
LTRIM key:k start:i stop:i
MEMORY|USAGE key:k [SAMPLES count:i]
MGET key:k...
MIGRATE host port:i key-selector=<key:k | empty-string='""'> destination-db:i timeout:i [COPY] [REPLACE]
    [authentication=<AUTH auth/password | AUTH2 auth2=(username password)>] [KEYS keys:k/key...]
MODULE|LOAD path [arg...]
MODULE|LOADEX path [CONFIG configs=(name value),...] [ARGS args...]
MODULE|UNLOAD name
MOVE key:k db:i
MSET data=(key:k value)...
MSETEX numkeys:i data=(key:k value)... [condition=<NX | XX>] [expiration=<EX seconds:i | PX milliseconds:i
    | EXAT unix-time-seconds:t | PXAT unix-time-milliseconds:t | KEEPTTL>]
MSETNX data=(key:k value)...
OBJECT|ENCODING key:k
OBJECT|FREQ key:k
OBJECT|IDLETIME key:k
OBJECT|REFCOUNT key:k
PERSIST key:k
PEXPIRE key:k milliseconds:i [condition=<NX | XX | GT | LT>]
PEXPIREAT key:k unix-time-milliseconds:t [condition=<NX | XX | GT | LT>]
PEXPIRETIME key:k
PFADD key:k [element...]
PFCOUNT key:k...
PFDEBUG subcommand key:k
PFMERGE destkey:k [sourcekey:k...]
PING [message]
PSETEX key:k milliseconds:i value
PSUBSCRIBE pattern:p...
PSYNC replicationid offset:i
PTTL key:k
PUBLISH channel message
PUBSUB|CHANNELS [pattern:p]
PUBSUB|NUMSUB [channel...]
PUBSUB|SHARDCHANNELS [pattern:p]
PUBSUB|SHARDNUMSUB [shardchannel...]
PUNSUBSCRIBE [pattern:p...]
RENAME key:k newkey:k
RENAMENX key:k newkey:k
REPLICAOF args=<host-port=(host port:i) | no-one=(NO ONE)>
RESTORE key:k ttl:i serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:i] [FREQ frequency:i]
RESTORE-ASKING key:k ttl:i serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds:i] [FREQ frequency:i]
RPOP key:k [count:i]
RPOPLPUSH source:k destination:k
RPUSH key:k element...
RPUSHX key:k element...
SADD key:k member...
SCAN cursor:i [MATCH pattern:p] [COUNT count:i] [TYPE type]
SCARD key:k
SCRIPT|CONFINE enabled=<ON | OFF>
SCRIPT|DEBUG mode=<YES | SYNC | NO>
SCRIPT|EXISTS sha1...
SCRIPT|FLUSH [flush-type=<ASYNC | SYNC>]
SCRIPT|LOAD script
SCRIPT|SHOW sha1
SDIFF key:k...
SDIFFCARD numkeys:i key:k... [LIMIT limit:i]
SDIFFSTORE destination:k key:k...
SELECT index:i
SET key:k value [condition=<NX | XX | IFEQ ifeq-value | IFNE ifne-value | IFDEQ ifdeq-digest:i | IFDNE
    ifdne-digest:i>] [GET] [expiration=<EX seconds:i | PX milliseconds:i | EXAT unix-time-seconds:t | PXAT
    unix-time-milliseconds:t | KEEPTTL>]
SETBIT key:k offset:i value:i
SETEX key:k seconds:i value
SETNX key:k value
SETRANGE key:k offset:i value
SHUTDOWN [abort-selector=<save-selector-block=([save-selector=<NOSAVE | SAVE>] [NOW] [FORCE] [SAFE]
    [FAILOVER]) | ABORT>]
SINTER key:k...
SINTERCARD numkeys:i key:k... [LIMIT limit:i]
SINTERSTORE destination:k key:k...
SISMEMBER key:k member [XX]
SLAVEOF args=<host-port=(host port:i) | no-one=(NO ONE)>
SLOWLOG|GET [count:i]
SMEMBERS key:k
SMISMEMBER key:k member...
SMOVE source:k destination:k member
SORT key:k [BY by-pattern:p/pattern] [LIMIT limit=(offset:i count:i)] [GET get-pattern:p/pattern,...]
    [order=<ASC | DESC>] [sorting=ALPHA] [STORE destination:k2]
SORT_RO key:k [BY by-pattern:p/pattern] [LIMIT limit=(offset:i count:i)] [GET get-pattern:p/pattern,...]
    [order=<ASC | DESC>] [sorting=ALPHA]
SPOP key:k [count:i]
SPUBLISH shardchannel message
SRANDMEMBER key:k [count:i]
SREM key:k member...
SSCAN key:k cursor:i [MATCH pattern:p] [COUNT count:i]
SSUBSCRIBE shardchannel...
STRLEN key:k
SUBSCRIBE channel...
SUBSTR key:k start:i end:i
SUNION key:k...
SUNIONCARD numkeys:i key:k... [APPROX] [LIMIT limit:i]
SUNIONSTORE destination:k key:k...
SUNSUBSCRIBE [shardchannel...]
SWAPDB index1:i index2:i
TDIGEST.ADD key:k value:d...
TDIGEST.BYRANK key:k rank:i...
TDIGEST.BYREVRANK key:k rank:i...
TDIGEST.CDF key:k value:d...
TDIGEST.CREATE key:k [COMPRESSION compression:i]
TDIGEST.INFO key:k
TDIGEST.MAX key:k
TDIGEST.MERGE destination:k numkeys:i source:k... [COMPRESSION compression:i] [OVERRIDE]
TDIGEST.MIN key:k
TDIGEST.QUANTILE key:k quantile:d...
TDIGEST.RANK key:k value:d...
TDIGEST.RESET key:k
TDIGEST.REVRANK key:k value:d...
TDIGEST.TRIMMED_MEAN key:k low-quantile:d high-quantile:d
TOPK.ADD key:k item...
TOPK.COUNT key:k item...
TOPK.INCRBY key:k items=(item increment:i)...
TOPK.INFO key:k
TOPK.LIST key:k [WITHCOUNT]
TOPK.QUERY key:k item...
TOPK.RESERVE key:k topk:i [shape=(width:i depth:i decay:d)]
TOUCH key:k...
TRIMSLOTS RANGES ranges=(numranges:i slots=(startslot:i endslot:i)...)
TS.ADD key:k timestamp sample:d [RETENTION retention-period:i] [ENCODING enc=<COMPRESSED | UNCOMPRESSED>]
    [CHUNK_SIZE chunk-size:i] [DUPLICATE_POLICY policy=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [ON_DUPLICATE override=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [IGNORE ignore=(max-time-diff:i max-value-diff:d)] [LABELS labels=(label label-value)...]
TS.ALTER key:k [RETENTION retention-period:i]
    [CHUNK_SIZE chunk-size:i] [DUPLICATE_POLICY policy=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [IGNORE ignore=(max-time-diff:i max-value-diff:d)] [LABELS labels=(label label-value)...]
TS.CREATE key:k [RETENTION retention-period:i] [ENCODING enc=<COMPRESSED | UNCOMPRESSED>]
    [CHUNK_SIZE chunk-size:i] [DUPLICATE_POLICY policy=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [IGNORE ignore=(max-time-diff:i max-value-diff:d)] [LABELS labels=(label label-value)...]
TS.CREATERULE source:k destination:k
    AGGREGATION aggregator=<AVG | SUM | MIN | MAX | RANGE | COUNT | FIRST | LAST
    | 'STD.P' | 'STD.S' | 'VAR.P' | 'VAR.S' | TWA | COUNTNAN | COUNTALL> bucket-duration:i [alignment:i]
TS.DECRBY key:k subtrahend:d [TIMESTAMP timestamp]
    [RETENTION retention-period:i] [ENCODING enc=<COMPRESSED | UNCOMPRESSED>]
    [CHUNK_SIZE chunk-size:i] [DUPLICATE_POLICY policy=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [IGNORE ignore=(max-time-diff:i max-value-diff:d)] [LABELS labels=(label label-value)...]
TS.DEL key:k from-timestamp to-timestamp
TS.DELETERULE source:k destination:k
TS.GET key:k [LATEST]
TS.INCRBY key:k addend:d [TIMESTAMP timestamp]
    [RETENTION retention-period:i] [ENCODING enc=<COMPRESSED | UNCOMPRESSED>]
    [CHUNK_SIZE chunk-size:i] [DUPLICATE_POLICY policy=<BLOCK | FIRST | LAST | MIN | MAX | SUM>]
    [IGNORE ignore=(max-time-diff:i max-value-diff:d)] [LABELS labels=(label label-value)...]
TS.INFO key:k [DEBUG]
TS.MADD samples=(key:k timestamp sample:d)...
TS.MGET [LATEST] [labels=<WITHLABELS | SELECTED_LABELS label...>] FILTER label-filter...
TS.MRANGE from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])] [EXCLUDEEMPTY]
    [labels=<WITHLABELS | SELECTED_LABELS label...>] FILTER label-filter...
    [group=(GROUPBY label REDUCE reducer)]
TS.MREVRANGE from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])] [EXCLUDEEMPTY]
    [labels=<WITHLABELS | SELECTED_LABELS label...>] FILTER label-filter...
    [group=(GROUPBY label REDUCE reducer)]
TS.NRANGE numkeys:i key:k... from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators... bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])]
TS.NREVRANGE numkeys:i key:k... from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators... bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])]
TS.QUERYINDEX label-filter...
TS.QUERYLABELS subject=<LABELS | VALUES label> [FILTER label-filter...]
TS.RANGE key:k from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])]
TS.READ key:k start-timestamp [BLOCK block=(milliseconds:i min-count:i)] [MAX_COUNT max-count:i]
TS.REVRANGE key:k from-timestamp to-timestamp [LATEST] [FILTER_BY_TS timestamp:i...]
    [FILTER_BY_VALUE values=(min-value:d max-value:d)] [COUNT count:i]
    [aggregation=([ALIGN align] AGGREGATION aggregators bucket-duration:i
    [BUCKETTIMESTAMP bucket-timestamp=<START | MID | END>] [EMPTY])]
TTL key:k
TYPE key:k
UNLINK key:k...
UNSUBSCRIBE [channel...]
VADD key:k [REDUCE reduce=(dim:i)] format=<FP32 | VALUES> vector element [CAS]
    [quant_type=<NOQUANT | BIN | Q8>] [EF build-exploration-factor:i] [SETATTR attributes] [M numlinks:i]
VCARD key:k
VDIM key:k
VEMB key:k element [RAW]
VGETATTR key:k element
VINFO key:k
VISMEMBER key:k element
VLINKS key:k element [WITHSCORES]
VRANDMEMBER key:k [count:i]
VRANGE key:k start end [count:i]
VREM key:k element
VSETATTR key:k element json
VSIM key:k format=<ELE | FP32 | VALUES> vector_or_element [WITHSCORES] [WITHATTRIBS] [COUNT count:i]
    [EPSILON max_distance:d] [EF search-exploration-factor:i] [FILTER expression]
    [FILTER-EF max-filtering-effort:i] [TRUTH] [NOTHREAD]
WAIT numreplicas:i timeout:i
WAITAOF numlocal:i numreplicas:i timeout:i
WATCH key:k...
_ENTRIES message
_MEMBER [proofs]
_TRUNK
_PART milliseconds:i command argument...
_RESERVE how=<READ | WRITE | KEEP | PREPARE | SLOTS | FENCE | ARRIVALS | DRAIN | SEAL | UNFENCE> ms:i [key...]
XACK key:k group id...
XACKDEL key:k group [condition=<KEEPREF | DELREF | ACKED>] IDS ids=(numids:i id...)
XADD key:k [NOMKSTREAM] [condition=<KEEPREF | DELREF | ACKED>] [idmp=<IDMPAUTO pid | IDMP idmp=(pid iid)>]
    [trim=(strategy=<MAXLEN | MINID> [operator=<equal='=' | approximately=~>] threshold [LIMIT count:i])]
    id-selector=<auto-id=* | id> data=(field value)...
XAUTOCLAIM key:k group consumer min-idle-time start [COUNT count:i] [JUSTID]
XCFGSET key:k [IDMP-DURATION idmp-duration:i] [IDMP-MAXSIZE idmp-maxsize:i]
XCLAIM key:k group consumer min-idle-time id... [IDLE ms:i] [TIME unix-time-milliseconds:t] [RETRYCOUNT
    count:i] [FORCE] [JUSTID] [LASTID lastid]
XDEL key:k id...
XDELEX key:k [condition=<KEEPREF | DELREF | ACKED>] IDS ids=(numids:i id...)
XGROUP|CREATE key:k group id-selector=<id | new-id=$> [MKSTREAM] [ENTRIESREAD entries-read:i]
XGROUP|CREATECONSUMER key:k group consumer
XGROUP|DELCONSUMER key:k group consumer
XGROUP|DESTROY key:k group
XGROUP|SETID key:k group id-selector=<id | new-id=$> [ENTRIESREAD entriesread:i/entries-read]
XIDMPRECORD key:k pid iid stream-id
XINFO|CONSUMERS key:k group
XINFO|GROUPS key:k
XINFO|STREAM key:k [full-block=(FULL [COUNT count:i])]
XLEN key:k
XNACK key:k group mode=<SILENT | FAIL | FATAL> IDS ids=(numids:i id...) [RETRYCOUNT count:i] [FORCE]
XPENDING key:k group [filters=([IDLE min-idle-time:i] start end count:i [consumer])]
XRANGE key:k start end [COUNT count:i]
XREAD [COUNT count:i] [MAXCOUNT maxcount:i] [MAXSIZE maxsize:i] [BLOCK milliseconds:i]
    STREAMS streams=(key:k... id...)
XREADGROUP GROUP group-block=(group consumer) [COUNT count:i] [MAXCOUNT maxcount:i] [MAXSIZE maxsize:i]
    [BLOCK milliseconds:i] [CLAIM min-idle-time:i] [NOACK] STREAMS streams=(key:k... id...)
XREVRANGE key:k end start [COUNT count:i]
XSETID key:k last-id [ENTRIESADDED entries-added:i] [MAXDELETEDID max-deleted-id]
XTRIM key:k trim=(strategy=<MAXLEN | MINID> [operator=<equal='=' | approximately=~>] threshold [LIMIT
    count:i] [condition=<KEEPREF | DELREF | ACKED>])
ZADD key:k [condition=<NX | XX>] [comparison=<GT | LT>] [change=CH] [increment=INCR] data=(score:d
    member)...
ZCARD key:k
ZCOUNT key:k min:d max:d
ZDIFF numkeys:i key:k... [WITHSCORES]
ZDIFFSTORE destination:k numkeys:i key:k...
ZINCRBY key:k increment:i member
ZINTER numkeys:i key:k... [WEIGHTS weight:i...] [AGGREGATE aggregate=<SUM | MIN | MAX | COUNT>]
    [WITHSCORES]
ZINTERCARD numkeys:i key:k... [LIMIT limit:i]
ZINTERSTORE destination:k numkeys:i key:k... [WEIGHTS weight:i...] [AGGREGATE aggregate=<SUM | MIN | MAX
    | COUNT>]
ZLEXCOUNT key:k min max
ZMOVE source:k destination:k where=<MIN | MAX | BYSCORE range=(min:d max:d)> [COUNT count:i]
ZMOVEMEMBER source:k destination:k [condition=<NX | XX>] MEMBERS members=(nummembers:i member...)
ZMPOP numkeys:i key:k... where=<MIN | MAX> [COUNT count:i]
ZMSCORE key:k member...
ZPOPMAX key:k [count:i]
ZPOPMIN key:k [count:i]
ZRANDMEMBER key:k [options=(count:i [WITHSCORES])]
ZRANGE key:k start stop [sortby=<BYSCORE | BYLEX>] [REV] [LIMIT limit=(offset:i count:i)] [WITHSCORES]
ZRANGEBYLEX key:k min max [LIMIT limit=(offset:i count:i)]
ZRANGEBYSCORE key:k min:d max:d [WITHSCORES] [LIMIT limit=(offset:i count:i)]
ZRANGESTORE dst:k src:k min max [sortby=<BYSCORE | BYLEX>] [REV] [LIMIT limit=(offset:i count:i)]
ZRANK key:k member [WITHSCORE]
ZREM key:k member...
ZREMRANGEBYLEX key:k min max
ZREMRANGEBYRANK key:k start:i stop:i
ZREMRANGEBYSCORE key:k min:d max:d
ZREVRANGE key:k start:i stop:i [WITHSCORES]
ZREVRANGEBYLEX key:k max min [LIMIT limit=(offset:i count:i)]
ZREVRANGEBYSCORE key:k max:d min:d [WITHSCORES] [LIMIT limit=(offset:i count:i)]
ZREVRANK key:k member [WITHSCORE]
ZSCAN key:k cursor:i [MATCH pattern:p] [COUNT count:i] [NOSCORES]
ZSCORE key:k member
ZUNION numkeys:i key:k... [WEIGHTS weight:i...] [AGGREGATE aggregate=<SUM | MIN | MAX | COUNT>]
    [WITHSCORES]
ZUNIONSTORE destination:k numkeys:i key:k... [WEIGHTS weight:i...] [AGGREGATE aggregate=<SUM | MIN | MAX
    | COUNT>]
_COVERAGE [report=<KEYS | digests=(DIGESTS [slot:i...])>]
_HINT hint...
_INVALIDATE action=<TARGET client-id:i | keys=(KEYS [name...])>
"""

_SYNTAX = {
    title.lower(): text
    for title, _, text in (line.partition(" ") for line in _LINES.replace("\n   ", "").splitlines())
}


@lru_cache(16)  # all of them would take most of a megabyte from maxmemory
def arguments_of(title: str) -> tuple[Argument, ...]:
    """The arguments of the command `title` (`container|sub`); empty if it takes none or is unknown."""
    return parse(_SYNTAX.get(title, ""))
