# etcd's image with Keelson in etcd's place, for managers that run /usr/local/bin/etcd. It keeps that image's etcdctl, etcdutl, user and
# command. See docs/operate/managers.md.
#   podman build -f packaging/containers/etcd.Containerfile --build-arg ETCD_IMAGE=IMAGE DIRECTORY
# DIRECTORY has the static binary `keelson` of a release, and its LICENSES.txt.
ARG ETCD_IMAGE
FROM ${ETCD_IMAGE}
COPY --chmod=755 keelson /usr/local/bin/etcd
# As a pattern, so that Docker also builds an image for private use without it.
COPY --chmod=644 LICENSES.tx[t] /LICENSES-keelson.txt
ENV ETCD_IMPORT_ETCD_DATA=true
