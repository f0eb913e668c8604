"""LlamaIndex's vector store does its usual jobs unmodified. It needs an older RedisVL and redis-py."""

from collections.abc import Iterator
from contextlib import contextmanager

import pytest
from llama_index.core import Document, MockEmbedding, StorageContext, VectorStoreIndex
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters
from llama_index.vector_stores.redis import RedisVectorStore
from redis import Redis
from redisvl.schema import IndexSchema
from searching import DIMENSIONS, PRODUCTS, Job, embed, exercise

FIELDS = {"id": "tag", "doc_id": "tag", "text": "text", "color": "tag", "price": "numeric"}


class WordEmbedding(MockEmbedding):
    def _get_text_embedding(self, text: str) -> list[float]:
        return embed(text)

    _get_query_embedding = _get_text_embedding


def document_of(product: dict) -> Document:
    metadata = {"color": product["color"], "price": product["price"]}
    return Document(
        text=product["text"], id_=product["sku"], metadata=metadata, excluded_embed_metadata_keys=[*metadata]
    )


@contextmanager
def llama_index(client: Redis) -> Iterator[Job]:
    fields = [{"name": name, "type": kind} for name, kind in FIELDS.items()]
    fields.append({"name": "vector", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": "hnsw"}})
    schema = IndexSchema.from_dict({"index": {"name": "products", "prefix": "product"}, "fields": fields})
    store = RedisVectorStore(schema, client, overwrite=True)
    index = VectorStoreIndex.from_documents(
        [document_of(product) for product in PRODUCTS],
        StorageContext.from_defaults(vector_store=store),
        embed_model=WordEmbedding(DIMENSIONS),
    )

    def retrieve(text: str, most: int, *filters: MetadataFilter) -> list[str]:
        retriever = index.as_retriever(similarity_top_k=most, filters=MetadataFilters(filters=[*filters]))
        return [found.node.ref_doc_id for found in retriever.retrieve(text)]

    def job() -> None:
        assert retrieve("lamp model7", 1) == ["p-7"]
        blue = MetadataFilter(key="color", value="dark-blue")
        cheap = MetadataFilter(key="price", value=6, operator="<")
        assert sorted(retrieve("lamp", 9, blue, cheap)) == ["p-2", "p-5"]
        index.insert(document_of({**PRODUCTS[0], "sku": "p-new", "text": "a new teapot"}))
        assert retrieve("new teapot", 1) == ["p-new"]
        index.delete_ref_doc("p-new")
        assert len(retrieve("new teapot", 50)) == len(PRODUCTS)

    yield job
    store.delete_index()
    assert not store.index_exists()
    assert not list(client.scan_iter("product*"))


@pytest.mark.parametrize("setup", ["node", "proxy"])
def test_jobs_are_done(setup: str) -> None:
    exercise(llama_index, setup)
