# Only for the switch from etcd; a node that joins must not have it. kubeadm lists this node alone in --initial-cluster, which
# contradicts imported data of several members. An empty list accepts the members that the data has.
- {op: add, path: /spec/containers/0/command/-, value: "--initial-cluster="}
# Only the runbook of earlier releases, which restores a snapshot, uses this patch.
