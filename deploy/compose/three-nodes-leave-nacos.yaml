# Sets the test cluster up for the running clients of a Nacos. Add it before the first start:
#   docker compose -f deploy/compose/three-nodes.yaml -f deploy/compose/three-nodes-nacos.yaml \
#     -f deploy/compose/three-nodes-leave-nacos.yaml up -d --wait
# If your Nacos checks no logins, set LEAVE_NACOS=without-logins; `logs setup` says what that allows.
services:
  setup:
    command: >-
      cluster init --compose /etc/ss-govern --out /var/lib/ss-govern --gateway
      --leave-nacos ${LEAVE_NACOS:-with-logins}
