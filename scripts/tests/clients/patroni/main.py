"""Patroni's own store for etcd's API, through the JSON gateway: two nodes and their leader; see ../README.md."""

import os
import sys
import time

from patroni.dcs import get_dcs


def node(name):
    """What the Patroni of a PostgreSQL server has of the store."""
    return get_dcs({
        "scope": "demo", "namespace": "/service/", "name": name, "ttl": 20, "loop_wait": 5, "retry_timeout": 5,
        "etcd3": {"hosts": [os.environ["ENDPOINT"]], "username": "root", "password": "root's"},
    })


def check(is_so, what):
    if not is_so:
        sys.exit(f"patroni: {what}")


def until(is_so, what):
    for _ in range(100):
        if is_so():
            return
        time.sleep(0.1)
    sys.exit(f"patroni: {what}")


one, two = node("one"), node("two")
check(one.initialize(create_new=True, sysid="7"), "the first initializes the cluster")
check(not two.initialize(create_new=True, sysid="8"), "the second finds it initialized")
check(one.touch_member({"role": "primary"}) and two.touch_member({"role": "replica"}), "both tell who they are")
check(one.attempt_to_acquire_leader(), "the first leads")
check(not two.attempt_to_acquire_leader(), "the second doesn't")
until(lambda: two.get_cluster().leader and two.get_cluster().leader.name == "one", "the second's watch tells it")
cluster = two.get_cluster()
check(cluster.initialize == "7" and {member.name for member in cluster.members} == {"one", "two"}, "both are there")
check(one.update_leader(one.get_cluster(), 17), "the leader keeps its lease")
until(lambda: two.get_cluster().status.last_lsn == 17, "its place in the log arrives")
check(two.manual_failover("one", "two"), "somebody asks for another leader")
until(lambda: one.get_cluster().failover and one.get_cluster().failover.candidate == "two", "the leader hears of it")
check(one.delete_leader(one.get_cluster().leader, 18), "it gives way")
until(lambda: not two.get_cluster().leader or not two.get_cluster().leader.name, "the other hears of that")
check(two.attempt_to_acquire_leader(), "and leads")
until(lambda: one.get_cluster().leader.name == "two", "which the first is told")
check(one.delete_cluster(), "all of it goes")
print("patroni: fine", flush=True)
# Its threads watch for ever.
os._exit(0)
