"""A service that calls PostgreSQL and Redis through each library. All its values contain "hush"."""

import os

import redis
import redis.asyncio
import sqlalchemy
from fastapi import FastAPI
from sqlalchemy.ext.asyncio import create_async_engine

import ssgovern
from ssgovern.redis import record_commands

record_commands()
record_commands()
URL, REDIS = os.environ["DATABASE"], os.environ["REDIS"]
api = FastAPI()
if "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT" in os.environ:
    from opentelemetry import trace
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.instrumentation.fastapi import FastAPIInstrumentor
    from opentelemetry.instrumentation.psycopg import PsycopgInstrumentor
    from opentelemetry.instrumentation.redis import RedisInstrumentor
    from opentelemetry.sdk.resources import Resource
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    provider = TracerProvider(resource=Resource.create({"service.name": os.environ["SERVICE"]}))
    provider.add_span_processor(BatchSpanProcessor(OTLPSpanExporter(), schedule_delay_millis=200))
    trace.set_tracer_provider(provider)
    FastAPIInstrumentor.instrument_app(api)
    PsycopgInstrumentor().instrument()
    RedisInstrumentor().instrument()

engine = sqlalchemy.create_engine(URL.replace("://", "+psycopg://"))
async_engine = create_async_engine(URL.replace("://", "+asyncpg://"))
cache, async_cache = redis.from_url(REDIS), redis.asyncio.from_url(REDIS)


@api.get("/blocking")
def blocking() -> str:
    with engine.connect() as connection:
        connection.execute(sqlalchemy.text("select pg_sleep(0.4), 'hush', :a"), {"a": "hush"})
        try:
            connection.execute(sqlalchemy.text("select cast('hush' as integer)"))
        except sqlalchemy.exc.DataError:
            connection.rollback()
    cache.execute_command("SET hush-key hush-value")
    cache.blpop(["hush-list"], 0.6)
    cache.pipeline().get("hush-key").get("hush-key").execute()
    return ssgovern.current_trace_id()


@api.get("/awaiting")
async def awaiting(count: int) -> str:
    async with async_engine.connect() as connection:
        for _ in range(count):
            await connection.execute(sqlalchemy.text("select upper(:a)"), {"a": "hush"})
    await async_cache.get("hush-key")
    return ssgovern.current_trace_id()


app = ssgovern.asgi.govern(api, service=os.environ["SERVICE"], port=int(os.environ["PORT"]))
