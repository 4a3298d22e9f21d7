# Keelson's configuration. The keys are the flags that `keelson --help` lists, as in etcd's configuration file.
# Flags and ETCD_* variables are ignored when this file is used. A security restriction among them must be in this file too.
#
# As shipped: a cluster of one member, without TLS or authentication. Every user of this machine has full access.
# Other machines and web pages have none.

name: default
data-dir: /var/lib/keelson
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: default=http://127.0.0.1:2380

# For one of three members with mutual TLS, replace the lines above with these BEFORE the first start. The user keelson must be able to
# read the keys: chown root:keelson, chmod 640.
#
# name: a
# data-dir: /var/lib/keelson
# listen-client-urls: https://10.0.0.1:2379
# advertise-client-urls: https://10.0.0.1:2379
# listen-peer-urls: https://10.0.0.1:2380
# initial-advertise-peer-urls: https://10.0.0.1:2380
# initial-cluster: a=https://10.0.0.1:2380,b=https://10.0.0.2:2380,c=https://10.0.0.3:2380
# initial-cluster-token: choose-one-for-each-cluster
# client-transport-security:
#   cert-file: /etc/keelson/server.crt
#   key-file: /etc/keelson/server.key
#   trusted-ca-file: /etc/keelson/client-ca.crt
#   client-cert-auth: true
# peer-transport-security:
#   cert-file: /etc/keelson/peer.crt
#   key-file: /etc/keelson/peer.key
#   trusted-ca-file: /etc/keelson/peer-ca.crt
#   client-cert-auth: true
