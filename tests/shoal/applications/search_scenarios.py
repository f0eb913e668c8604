"""RedisVL, LangGraph, LangChain and Redis OM do their usual jobs unmodified: see searching.py."""

import operator
from array import array
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Annotated, TypedDict

import pytest
import redis_om as om
from langchain_core.embeddings import Embeddings
from langchain_redis import RedisChatMessageHistory, RedisConfig, RedisVectorStore
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore
from langgraph.types import Command, interrupt
from redis import Redis
from redis.commands.search import reducers
from redisvl import query
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.index import SearchIndex
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text
from redisvl.utils.vectorize import CustomVectorizer
from searching import DIMENSIONS, PRODUCTS, Application, Job, embed, exercise

LAMP = "lamp model7"
NEAR_LAMP = {"vector": embed(LAMP), "vector_field_name": "embedding", "return_fields": ["price"]}


class WordEmbeddings(Embeddings):
    def embed_documents(self, texts: list[str]) -> list[list[float]]:
        return [embed(text) for text in texts]

    def embed_query(self, text: str) -> list[float]:
        return embed(text)


# RedisVL


def product_schema(storage: str) -> dict:
    algorithm = "hnsw" if storage == "json" else "flat"
    fields = [
        {"name": "sku", "type": "tag"},
        {"name": "color", "type": "tag", "attrs": {"index_missing": True}},
        {"name": "price", "type": "numeric", "attrs": {"sortable": True}},
        {"name": "text", "type": "text"},
        {"name": "place", "type": "geo"},
        {"name": "embedding", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": algorithm}},
    ]
    return {"index": {"name": storage, "prefix": storage, "storage_type": storage}, "fields": fields}


def check_filters(index: SearchIndex) -> None:
    def prices(condition: object) -> list[int]:
        found = index.query(query.FilterQuery(condition, ["price"], num_results=50, sort_by="price"))
        return [int(each["price"]) for each in found]

    assert prices((Tag("color") == "dark-blue") & (Num("price") < 10)) == [2, 5, 8]
    assert prices((Tag("color") != ["red", "green"]) & (Text("text") == "garden chair")) == [8, 23]
    assert prices((Text("text") % "bicy*") & Num("price").between(6, 16)) == [6, 11, 16]
    assert prices((Text("text") % "%ketle%") & (Num("price") >= 20) | (Tag("sku") == "p-1")) == [1, 20, 25]
    assert prices(Geo("place") == GeoRadius(0, 0, 250, "km")) == [0, 1, 2]
    assert prices(Tag("color").is_missing()) == []
    assert index.query(query.CountQuery(Tag("color") == "red")) == 10
    pages = index.paginate(query.FilterQuery(None, ["price"], sort_by="price"), page_size=7)
    assert [int(each["price"]) for page in pages for each in page] == list(range(30))
    by_color = query.AggregationQuery("*").group_by("@color", reducers.sum("@price").alias("total"))
    assert [b"color", b"red", b"total", b"135"] in index.aggregate(by_color).rows


def check_rankings(index: SearchIndex) -> None:
    def prices(asked: object) -> list[int]:
        return [int(each["price"]) for each in index.query(asked)]

    assert prices(query.VectorQuery(**NEAR_LAMP, num_results=1)) == [7]
    assert set(prices(query.VectorQuery(**NEAR_LAMP, filter_expression=Num("price") < 3))) == {0, 1, 2}
    assert prices(query.VectorRangeQuery(**NEAR_LAMP, distance_threshold=0.01)) == [7]
    assert prices(query.TextQuery("run model9", "text", return_fields=["price"], stopwords=None))[0] == 9
    assert prices(query.AggregateHybridQuery(LAMP, "text", **NEAR_LAMP, stopwords=None))[0] == 7
    if isinstance(index.client, Redis):  # redis-py's cluster client cannot route FT.HYBRID
        for options in ({}, {"combination_method": "LINEAR", "filter_expression": Tag("color") == "green"}):
            assert prices(query.HybridQuery(LAMP, "text", **NEAR_LAMP, **options, stopwords=None))[0] == 7
    vectors = [query.Vector(vector=embed(text), field_name="embedding") for text in (LAMP, "model7")]
    assert prices(query.MultiVectorQuery(vectors, ["price"]))[0] == 7


@contextmanager
def product_index(client: Redis, storage: str) -> Iterator[Job]:
    def stored(product: dict) -> dict:
        vector = embed(product["text"])
        packed = vector if storage == "json" else array("f", vector).tobytes()
        return {**product, "place": f"{product['price']},0", "embedding": packed}

    def job() -> None:
        found = SearchIndex.from_existing(storage, client)
        assert found.schema.field_names == index.schema.field_names
        assert found.schema.fields["embedding"] == index.schema.fields["embedding"]
        assert int(found.info()["num_docs"]) == len(PRODUCTS)
        check_filters(found)
        check_rankings(found)
        keys = found.load([stored({**PRODUCTS[0], "sku": "new", "price": 99})], id_field="sku")
        assert found.query(query.CountQuery(Num("price") == 99)) == 1
        assert found.drop_keys(keys) == 1

    index = SearchIndex.from_dict(product_schema(storage), redis_client=client)
    index.create(overwrite=True, drop=True)
    index.load(map(stored, PRODUCTS), id_field="sku")
    assert index.exists()
    yield job
    index.delete(drop=True)
    assert not index.exists()
    assert not list(client.scan_iter(f"{storage}:*"))


@contextmanager
def redisvl_indexes(client: Redis) -> Iterator[Job]:
    with product_index(client, "hash") as on_hashes, product_index(client, "json") as on_json:
        yield lambda: (on_hashes(), on_json())


@contextmanager
def redisvl_extensions(client: Redis) -> Iterator[Job]:
    shared = {"redis_client": client, "vectorizer": CustomVectorizer(embed)}
    cache = SemanticCache(ttl=600, filterable_fields=[{"name": "user", "type": "tag"}], **shared)
    history, semantic = MessageHistory("chat", redis_client=client), SemanticMessageHistory("talk", **shared)
    routes = [Route(name=name, references=[f"{name} news", f"all about {name}"]) for name in ("golf", "tax")]
    router = SemanticRouter("topics", routes, **shared)

    def job() -> None:
        key = cache.store("the capital of France", "Paris", filters={"user": "ada@example.com"})
        hits = cache.check("capital of the France", filter_expression=Tag("user") == "ada@example.com")
        assert [hit["response"] for hit in hits] == ["Paris"]
        assert cache.check("something else") == []
        cache.drop(keys=[key])
        for each in (history, semantic):
            each.store("what is a shoal", "many fish")
            each.add_message({"role": "user", "content": "thanks"})
            assert each.get_recent(top_k=1, as_text=True) == ["thanks"]
        assert semantic.get_relevant("a shoal is what", as_text=True) == ["what is a shoal"]
        for each in (history, semantic):
            each.clear()
            assert each.messages == []
        assert (router("news about golf").name, router("unrelated").name) == ("golf", None)
        assert [match.name for match in router.route_many("tax news", max_k=1)] == ["tax"]

    yield job
    for each in (cache, history, semantic, router):
        each.delete()


# LangGraph and LangChain


class State(TypedDict):
    steps: Annotated[list[str], operator.add]


def approval_graph(saver: RedisSaver) -> object:
    builder = StateGraph(State)
    builder.add_node("draft", lambda _state: {"steps": ["draft"]})
    builder.add_node("approve", lambda _state: {"steps": [interrupt("approved?")]})
    builder.add_edge(START, "draft").add_edge("draft", "approve")
    saver.setup()
    return builder.compile(checkpointer=saver)


@contextmanager
def langgraph(client: Redis) -> Iterator[Job]:
    saver, threads = RedisSaver(redis_client=client), count()
    graph = approval_graph(saver)
    store = RedisStore(client, index={"dims": DIMENSIONS, "embed": WordEmbeddings(), "fields": ["text"]})
    store.setup()
    for product in PRODUCTS:
        store.put(("products", product["color"]), product["sku"], product)

    def job() -> None:
        thread = f"user-1:{next(threads)}"
        config = {"configurable": {"thread_id": thread}}
        graph.invoke({"steps": ["ask"]}, config)
        assert graph.get_state(config).next == ("approve",)
        assert graph.invoke(Command(resume="yes"), config) == {"steps": ["ask", "draft", "yes"]}
        history = list(graph.get_state_history(config))
        assert [len(each.values["steps"]) for each in history] == [3, 2, 1, 0]
        assert graph.get_state(history[2].config).next == ("draft",)
        assert len(list(saver.list(config, filter={"source": "loop"}, limit=2))) == 2
        saver.delete_thread(thread)
        assert list(saver.list(config)) == []

        assert store.get(("products", "green"), "p-7").value["text"] == LAMP
        assert [each.key for each in store.search(("products",), query=LAMP, limit=1)] == ["p-7"]
        assert len(store.search(("products", "red"), limit=50)) == 10
        store.put(("notes",), thread, {"text": "likes lamps"})
        assert store.list_namespaces(prefix=("notes",)) == [("notes",)]
        store.delete(("notes",), thread)
        assert store.get(("notes",), thread) is None

    yield job


@contextmanager
def langchain(client: Redis) -> Iterator[Job]:
    metadata = [{"name": "color", "type": "tag"}, {"name": "price", "type": "numeric"}]
    config = RedisConfig(index_name="products", redis_client=client, metadata_schema=metadata)
    store = RedisVectorStore(WordEmbeddings(), config)
    store.add_texts([product["text"] for product in PRODUCTS], PRODUCTS)
    history = RedisChatMessageHistory("session-1", redis_client=client)

    def job() -> None:
        [(document, distance)] = store.similarity_search_with_score(LAMP, k=1)
        assert (document.page_content, round(distance, 4)) == (LAMP, 0)
        cheap = store.similarity_search(LAMP, k=9, filter=(Tag("color") == "red") & (Num("price") < 7))
        assert sorted(int(each.metadata["price"]) for each in cheap) == [0, 3, 6]
        assert store.max_marginal_relevance_search(LAMP, k=2)[0].page_content == LAMP
        store.add_texts(["a new teapot"], keys=["new"])
        assert store.as_retriever().invoke("new teapot")[0].page_content == "a new teapot"
        assert store.delete(["new"])
        history.add_user_message("hello")
        history.add_ai_message("hi")
        assert [message.content for message in history.messages] == ["hello", "hi"]
        history.clear()

    yield job
    store.index.delete(drop=True)


# Redis OM


@contextmanager
def redis_om(client: Redis) -> Iterator[Job]:
    class Maker(om.EmbeddedJsonModel, index=True):
        city: str = om.Field(index=True)

        class Meta:
            database = client
            embedded = True

    class Product(om.HashModel, index=True):
        sku: str = om.Field(index=True)
        color: str = om.Field(index=True)
        price: int = om.Field(index=True, sortable=True)
        text: str = om.Field(index=True, full_text_search=True)

        class Meta:
            database = client

    class Article(om.JsonModel, index=True):
        sku: str = om.Field(index=True)
        color: str = om.Field(index=True)
        price: int = om.Field(index=True, sortable=True)
        text: str = om.Field(index=True, full_text_search=True)
        labels: list[str] = om.Field(index=True, default=["new", "on sale"])
        maker: Maker = Maker(city="St. Gallen")

        class Meta:
            database = client

    def job() -> None:
        for model in (Product, Article):
            blue = model.find((model.color == "dark-blue") & (model.price < 10)).sort_by("-price")
            assert [each.price for each in blue.all()] == [8, 5, 2]
            assert [each.price for each in model.find().sort_by("price").page(10, 3)] == [10, 11, 12]
            assert model.find(model.text % "lamps").count() == 6
            assert model.find(~(model.color << ["red", "green"]) | (model.price == 0)).count() == 11
            new = model(**{**PRODUCTS[0], "sku": "a b:c"}).save()
            new.update(price=99)
            assert model.find(model.sku == "a b:c").first().price == model.get(new.pk).price == 99
            assert model.find(model.price > 50).delete() == 1
        assert Article.find(Article.maker.city == "St. Gallen", Article.labels << ["on sale"]).count() == 30

    om.Migrator(conn=client).run()
    for model in (Product, Article):
        model.add([model(**product) for product in PRODUCTS])
    yield job
    om.Migrator(conn=client).run()


SETUPS = {
    redisvl_indexes: ("cluster", "proxy"),
    redisvl_extensions: ("cluster",),
    langgraph: ("cluster", "proxy"),
    langchain: ("proxy",),
    redis_om: ("proxy",),
}


@pytest.mark.parametrize(
    ("application", "setup"),
    [(each, setup) for each, setups in SETUPS.items() for setup in ("node", *setups)],
)
def test_jobs_are_done(application: Application, setup: str) -> None:
    exercise(application, setup, decode_responses=application is redis_om)
