#!/usr/bin/env bash
# Generates the certificates of the verdict table into the current directory, and prints its rows: certificate, key, CA file.
# Run by scripts/tests/compat/certificate-verdicts.sh --record. Needs OpenSSL 3.0 or 3.1: later ones cannot write version 1.
set -euo pipefail
mkdir work
cat >work/openssl.cnf <<'END'
[ca]
default_ca = main
[main]
database = work/index
new_certs_dir = work
rand_serial = yes
serial = work/serial
unique_subject = no
default_md = default
policy = any
[any]
commonName = optional
[req]
distinguished_name = any
string_mask = $ENV::MASK
END
: >work/index
export MASK=utf8only
quiet() { "$@" 2>work/error || { cat work/error >&2; exit 1; }; }

key() { local name=$1; shift; quiet openssl genpkey "$@" -out "$name.key"; }
for bits in 512 1024 2048 2560 4096 8192 8448; do key "rsa$bits" -algorithm RSA -pkeyopt "rsa_keygen_bits:$bits"; done
for size in 224 256 384 521; do key "p$size" -algorithm EC -pkeyopt "ec_paramgen_curve:P-$size"; done
for name in root other middle leaf; do key "$name" -algorithm EC -pkeyopt ec_paramgen_curve:P-256; done
key rsa-e3 -algorithm RSA -pkeyopt rsa_keygen_pubexp:3
key rsa-pss -algorithm RSA-PSS
key secp256k1 -algorithm EC -pkeyopt ec_paramgen_curve:secp256k1
key ed25519 -algorithm ED25519
key ed448 -algorithm ED448
quiet openssl rsa -in rsa2048.key -traditional -out pkcs1.key
quiet openssl ec -in p521.key -out sec1.key
quiet openssl ec -in p256.key -no_public -out no-public-half.key
sed 's/ PRIVATE KEY/ RSA PRIVATE KEY/' rsa2048.key >mislabelled.key

# issue NAME KEY ISSUER EXTENSIONS [OPTIONS OF openssl ca]: writes NAME.crt, followed by the intermediates above it.
# ISSUER `self` signs it with its own key. Extensions are separated by `|`; without any it is of version 1. env: SUBJECT
declare -A KEY_OF IS_ROOT
issue() {
  local name=$1 key=$2 issuer=$3 extensions=$4 options=()
  shift 4
  KEY_OF[$name]=$key
  quiet openssl req -new -utf8 -config work/openssl.cnf -key "$key.key" -subj "${SUBJECT:-/CN=$name}" -out work/request
  if [ -n "$extensions" ]; then tr '|' '\n' <<<"$extensions" >work/extensions; options+=(-extfile work/extensions); fi
  if [ "$issuer" = self ]; then
    IS_ROOT[$name]=1
    options+=(-selfsign -keyfile "$key.key")
  else
    options+=(-cert "$issuer.crt" -keyfile "${KEY_OF[$issuer]}.key")
  fi
  quiet openssl ca -batch -notext -preserveDN -config work/openssl.cnf -in work/request -out "$name.crt" \
    -startdate 20200101000000Z -enddate 21200101000000Z "${options[@]}" "$@"
  [ "$issuer" = self ] || [ -n "${IS_ROOT[$issuer]:-}" ] || cat "$issuer.crt" >>"$name.crt"
}
row() { echo "$1 ${3:-${KEY_OF[$1]}} $2"; }
HOST=subjectAltName=IP:127.0.0.1,DNS:localhost CA=basicConstraints=critical,CA:TRUE
EXPIRED=(-enddate 20210101000000Z) FUTURE=(-startdate 21000101000000Z)
# leaf NAME EXTENSIONS [OPTIONS]: a row for a certificate from the ordinary root.
leaf() { issue "$1" leaf root "${@:2}"; row "$1" root; }
# below NAME KEY EXTENSIONS [OPTIONS]: a row for a certificate below a root like that. env: LEAF, its extensions
below() { issue "$1" "$2" self "${@:3}"; issue "below-$1" leaf "$1" "${LEAF:-$HOST}"; row "below-$1" "$1"; }
# via NAME KEY EXTENSIONS [OPTIONS]: the same below an intermediate like that.
via() { issue "$1" "$2" root "${@:3}"; issue "via-$1" leaf "$1" "${LEAF:-$HOST}"; row "via-$1" root; }
issue root root self "$CA"

# The leaf.
leaf ordinary "$HOST|keyUsage=critical,digitalSignature|extendedKeyUsage=serverAuth,clientAuth"
leaf version-1 ''
leaf version-1-expired '' "${EXPIRED[@]}"
leaf marked-ca "$HOST|$CA"
leaf expired "$HOST" "${EXPIRED[@]}"
leaf not-yet-valid "$HOST" "${FUTURE[@]}"
leaf from-1950-to-9999 "$HOST" -startdate 19500101000000Z -enddate 99991231235959Z
for usage in serverAuth clientAuth anyExtendedKeyUsage codeSigning; do leaf "only-$usage" "$HOST|extendedKeyUsage=$usage"; done
leaf only-keyEncipherment "$HOST|keyUsage=critical,keyEncipherment"
leaf unknown-extension "$HOST|1.2.3.4=DER:0500"
leaf unknown-critical-extension "$HOST|1.2.3.4=critical,DER:0500"
leaf critical-policies "$HOST|certificatePolicies=critical,1.2.3.4"
leaf critical-key-identifier "$HOST|subjectKeyIdentifier=critical,hash"
leaf malformed-extension "$HOST|1.3.6.1.5.5.7.1.1=DER:0500"
leaf duplicate-policy "$HOST|certificatePolicies=1.2.3.4,1.2.3.4"
leaf distribution-points "$HOST|crlDistributionPoints=URI:http://ca.example/crl|authorityInfoAccess=OCSP;URI:http://ca.example"
leaf other-address subjectAltName=IP:10.9.8.7
leaf odd-dns-names subjectAltName=IP:127.0.0.1,DNS:127.0.0.1,DNS:*.svc,DNS:a_b,DNS:etcd.
leaf spiffe "$HOST,URI:spiffe://example.org/etcd"
leaf malformed-uri "$HOST,URI:https://a..example/"
SUBJECT=/CN=127.0.0.1 leaf host-as-common-name basicConstraints=CA:FALSE
SUBJECT=/CN=Jürgen MASK=pkix leaf bmp-common-name "$HOST"
quiet openssl x509 -req -in work/request -CA root.crt -CAkey root.key -set_serial -5 -days 36500 -extfile work/extensions -out negative-serial.crt
row negative-serial root leaf

# Certificates that are trusted themselves.
row root root
issue shared rsa2048 self "$HOST|$CA"; row shared shared; row shared root
issue self-signed leaf self "$HOST|basicConstraints=CA:FALSE"; row self-signed self-signed
issue self-signed-sha1 rsa2048 self "$HOST|$CA" -md sha1; row self-signed-sha1 self-signed-sha1
issue self-signed-expired leaf self "$HOST|$CA" "${EXPIRED[@]}"; row self-signed-expired self-signed-expired
issue self-signed-server leaf self "$HOST|$CA|extendedKeyUsage=serverAuth"; row self-signed-server self-signed-server
SUBJECT=/CN=shared issue shared-forged leaf self "$HOST|$CA"; row shared-forged shared
row ordinary ordinary

# Keys, and the files that hold them.
for name in rsa512 rsa1024 rsa2048 rsa2560 rsa4096 rsa8192 rsa8448 rsa-e3 rsa-pss p224 p256 p384 p521 secp256k1 ed25519 ed448; do
  issue "key-$name" "$name" root "$HOST"; row "key-$name" root
done
row key-rsa2048 root pkcs1; row key-rsa2048 root mislabelled; row key-p521 root sec1; row key-p256 root no-public-half
for name in rsa512 rsa1024 rsa8448 rsa-e3 rsa-pss secp256k1 ed25519 ed448; do below "root-$name" "$name" "$CA"; done

# Signatures.
for name in rsa2048 p224 p256 p384 p521; do
  issue "root-$name" "$name" self "$CA"
  for hash in sha1 sha224 sha256 sha384 sha512; do
    issue "signed-$name-$hash" leaf "root-$name" "$HOST" -md "$hash"; row "signed-$name-$hash" "root-$name"
  done
done
issue signed-md5 leaf root-rsa2048 "$HOST" -md md5; row signed-md5 root-rsa2048
for pss in sha256:digest sha384:digest sha512:digest sha256:max; do
  name=signed-pss-${pss/:/-salt-}
  issue "$name" leaf root-rsa2048 "$HOST" -md "${pss%:*}" -sigopt rsa_padding_mode:pss -sigopt "rsa_pss_saltlen:${pss#*:}"
  row "$name" root-rsa2048
done
SUBJECT=/CN=root issue impostor other self "$CA"
issue forged leaf impostor "$HOST"; row forged root
issue forged-version-1 leaf impostor ''; row forged-version-1 root
issue forged-marked-ca leaf impostor "$HOST|$CA"; row forged-marked-ca root
cat forged.crt impostor.crt >forged-with-its-root.crt; row forged-with-its-root root leaf
cat forged.crt ordinary.crt root.crt >forged-with-genuine.crt; row forged-with-genuine root leaf

# Roots and intermediates.
for place in below via; do
  kind=root; [ $place = below ] || kind=ca
  $place $kind-ordinary middle "$CA|keyUsage=critical,keyCertSign"
  $place $kind-version-1 middle ''
  $place $kind-expired middle "$CA" "${EXPIRED[@]}"
  $place $kind-not-yet-valid middle "$CA" "${FUTURE[@]}"
  $place $kind-not-ca middle basicConstraints=CA:FALSE
  $place $kind-no-basic-constraints middle keyUsage=keyCertSign
  $place $kind-no-keyCertSign middle "$CA|keyUsage=digitalSignature"
  $place $kind-only-serverAuth middle "$CA|extendedKeyUsage=serverAuth"
  $place $kind-unknown-critical-extension middle "$CA|1.2.3.4=critical,DER:0500"
  $place $kind-sha1 middle "$CA" -md sha1
  $place $kind-length-0 middle "$CA,pathlen:0"
  $place $kind-requires-policy middle "$CA|policyConstraints=requireExplicitPolicy:0|certificatePolicies=1.2.3.4"
  $place $kind-permits middle "$CA|nameConstraints=critical,permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0"
  $place $kind-permits-other-dns middle "$CA|nameConstraints=permitted;DNS:example.org"
  $place $kind-excludes-address middle "$CA|nameConstraints=excluded;IP:127.0.0.0/255.0.0.0"
done
via ca-rsa1024 rsa1024 "$CA"
via ca-length-1000 middle "$CA,pathlen:1000"
openssl x509 -in via-ca-ordinary.crt -out missing-intermediate.crt
row missing-intermediate root leaf; row missing-intermediate ca-ordinary leaf
cat missing-intermediate.crt root.crt ca-expired.crt ca-ordinary.crt >unordered-chain.crt; row unordered-chain root leaf
cat ordinary.crt negative-serial.crt >unparsable-extra.crt; row unparsable-extra root leaf
for issuer in root-length-0 ca-length-0; do issue "$issuer-ca" other "$issuer" "$CA"; issue "too-deep-for-$issuer" leaf "$issuer-ca" "$HOST"; done
row too-deep-for-root-length-0 root-length-0; row too-deep-for-ca-length-0 root
issuer=root
for depth in 1 2 3 4 5 6 7; do issue "ca-$depth" middle "$issuer" "$CA"; issuer=ca-$depth; done
for depth in 6 7; do issue "intermediates-$depth" leaf "ca-$depth" "$HOST"; row "intermediates-$depth" root; done

# Name constraints that webpki lacks, and policies.
LEAF=$HOST,URI:spiffe://example.org/etcd via ca-permits-uri middle "$CA|nameConstraints=critical,permitted;URI:example.org"
LEAF=$HOST,URI:spiffe://example.org@evil.example/ via ca-permits-other-uri middle "$CA|nameConstraints=permitted;URI:example.org"
LEAF=$HOST,URI:urn:uuid:1 via ca-constrains-urn middle "$CA|nameConstraints=permitted;DNS:localhost"
LEAF=$HOST,email:a@example.org via ca-permits-email middle "$CA|nameConstraints=critical,permitted;email:example.org"
LEAF=$HOST,email:a@example.org via ca-excludes-email middle "$CA|nameConstraints=excluded;email:a@example.org"
LEAF="$HOST,DNS:*.example.org" via ca-excludes-wildcard middle "$CA|nameConstraints=excluded;DNS:a.example.org"
DIRECTORY=DER:3014a0123010a40e300c310a300806035504030c0178
via ca-directory-name middle "$CA|2.5.29.30=$DIRECTORY"
via ca-critical-directory-name middle "$CA|2.5.29.30=critical,$DIRECTORY"
POLICY="$CA|policyConstraints=critical,requireExplicitPolicy:0"
LEAF="$HOST|certificatePolicies=1.2.3.4" via ca-same-policy middle "$POLICY|certificatePolicies=1.2.3.4"
LEAF="$HOST|certificatePolicies=1.2.3.5" via ca-other-policy middle "$POLICY|certificatePolicies=1.2.3.4"
LEAF="$HOST|certificatePolicies=1.2.3.5" via ca-any-policy middle "$POLICY|certificatePolicies=2.5.29.32.0"
LEAF="$HOST|certificatePolicies=1.2.3.5" via ca-mapped-policy middle "$POLICY|certificatePolicies=1.2.3.4|policyMappings=1.2.3.4:1.2.3.5"
LEAF="$HOST|certificatePolicies=1.2.3.4" via ca-unmapped-policy middle "$POLICY|certificatePolicies=1.2.3.4|policyMappings=1.2.3.4:1.2.3.5"
LEAF="$HOST|certificatePolicies=2.5.29.32.0" via ca-inhibits-any-policy middle "$POLICY|certificatePolicies=1.2.3.4|inhibitAnyPolicy=0"

# CA bundles.
cat root-rsa512.crt root-rsa1024.crt root-ed448.crt root-expired.crt impostor.crt root.crt >mixed-bundle.crt
row ordinary mixed-bundle; row below-root-rsa1024 mixed-bundle
cat root-secp256k1.crt root.crt >unparsable-bundle.crt; row ordinary unparsable-bundle
SUBJECT=/CN=root issue root-before-renewal root self "$CA" "${EXPIRED[@]}"
cat root-before-renewal.crt root.crt >renewed-bundle.crt; row ordinary renewed-bundle; row ordinary root-before-renewal
rm -r work
