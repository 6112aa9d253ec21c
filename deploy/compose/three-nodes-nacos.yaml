# Adds Nacos's ports to the test cluster. Each node needs its own, because they share one network:
#   docker compose -f deploy/compose/three-nodes.yaml -f deploy/compose/three-nodes-nacos.yaml up -d --wait
services:
  network:
    ports: ["127.0.0.1:8848-8850:8848-8850", "127.0.0.1:9848-9850:9848-9850"]
  node-1:
    environment: {SS_GOVERN_NACOS_PORT: 8848}
  node-2:
    environment: {SS_GOVERN_NACOS_PORT: 8849}
  node-3:
    environment: {SS_GOVERN_NACOS_PORT: 8850}
