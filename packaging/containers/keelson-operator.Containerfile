# The image of keelson-operator, for those who build their own: it has the program and what names its user, and trusts the usual certificates.
#   podman build -f packaging/containers/keelson-operator.Containerfile FOLDER
# FOLDER is what scripts/release.sh lays out for the image that it makes itself, without any builder.
FROM scratch
COPY keelson-operator /keelson-operator
COPY LICENSES.txt /LICENSES.txt
COPY etc/passwd etc/group /etc/
COPY etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
USER 10001:10001
ENTRYPOINT ["/keelson-operator"]
