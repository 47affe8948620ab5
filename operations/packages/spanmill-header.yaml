# The configuration of spanmill.service: one process, all ports on loopback, span metrics, service
# graphs and recent spans for all tenants. After a change, run
#     spanmillctl check-config /etc/spanmill/spanmill.yaml
#     systemctl restart spanmill
#
# /usr/share/doc/spanmill has the manual in docs/ and more examples in config/.

