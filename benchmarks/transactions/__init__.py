"""Cases of sagas and of the Seata port."""
