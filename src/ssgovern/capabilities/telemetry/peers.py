"""Tells databases and queues from services, by the name that their callers' spans give them."""

from __future__ import annotations

from typing import Literal

PeerKind = Literal["service", "database", "queue"]

WAITING = "(waiting)"
"""The route of a stored span that only waited for messages."""
EMBEDDED = frozenset(("sqlite", "h2", "h2database", "hsqldb", "derby", "duckdb"))
"""Databases that usually live inside their caller."""
DATABASES = EMBEDDED | {
    *("postgresql", "mysql", "mariadb", "mssql", "microsoft.sql_server", "oracle", "oracle.db"),
    *("db2", "ibm.db2", "cockroachdb", "clickhouse", "trino", "hive", "other_sql", "sap.hana"),
    *("redis", "valkey", "memcached", "mongodb", "cassandra", "couchbase", "couchdb", "hbase"),
    *("elasticsearch", "opensearch", "neo4j", "influxdb", "dynamodb", "aws.dynamodb"),
    *("cosmosdb", "azure.cosmosdb", "spanner", "gcp.spanner", "redshift", "aws.redshift"),
}
_QUEUES = {
    *("kafka", "rabbitmq", "rocketmq", "pulsar", "activemq", "jms", "nats", "mqtt", "celery"),
    *("aws_sqs", "aws.sqs", "amazonsqs", "aws.sns", "gcp_pubsub", "servicebus", "eventhubs"),
    *("eventgrid", "sidekiq", "bullmq"),
}


def kind_of_peer(name: str) -> PeerKind:
    """Return what a callee is that reports nothing itself, such as `postgresql@db:5432`."""
    system = name.partition("@")[0].lower()
    return "database" if system in DATABASES else "queue" if system in _QUEUES else "service"


def is_database_address(name: str) -> bool:
    """Whether a callee is a database, and not a service or a guarded block with such a name."""
    return "@" in name and kind_of_peer(name) == "database"


def is_statement(callee: str, route: str) -> bool:
    """Whether a route stands for one statement, as `SELECT orders #1a2b3c4d` does."""
    return "#" in route and is_database_address(callee)
