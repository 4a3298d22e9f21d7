# Replaces the binary and keeps the flags, which differ by node and by version of kubeadm.
- {op: test, path: /spec/containers/0/command/0, value: etcd}
- {op: replace, path: /spec/containers/0/command/0, value: /keelson}
