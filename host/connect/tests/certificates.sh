# Creates NAME.crt and NAME.key in the current directory, the way people do with openssl.
set -eu
umask 077
p256='ec -pkeyopt ec_paramgen_curve:P-256'

# NAME COMMON_NAME KEY_TYPE
self_signed() {
    openssl req -x509 -nodes -newkey $3 -subj "/CN=$2" -keyout "$1.key" -out "$1.crt"
}

# NAME COMMON_NAME ISSUER [EXTENSION [DAYS]]. Without an extension, OpenSSL before 3.2 writes version 1.
issued() {
    printf "${4:-}\n" > extension
    openssl req -new -nodes -newkey $p256 -subj "/CN=$2" -keyout "$1.key" -out request
    openssl x509 -req -in request -CA "$3.crt" -CAkey "$3.key" -CAcreateserial -days "${5:-2}" \
        ${4:+-extfile extension} -out "$1.crt"
    cat "$3.crt" >> "$1.crt"
}

self_signed root root rsa:2048
self_signed impostor root "$p256"
self_signed self localhost rsa:2048
self_signed p521 localhost 'ec -pkeyopt ec_paramgen_curve:P-521'
self_signed pss localhost rsa-pss
issued v1 localhost root
issued san other root subjectAltName=DNS:localhost
issued other-san localhost root subjectAltName=DNS:other
issued other-name other root
issued expired localhost root '' -1
issued forged localhost impostor
issued client-only localhost root extendedKeyUsage=clientAuth
issued critical localhost root 1.2.3.4=critical,ASN1:NULL
issued intermediate intermediate root basicConstraints=CA:TRUE,pathlen:0
issued chained localhost intermediate
issued second second intermediate basicConstraints=CA:TRUE
issued too-deep localhost second
issued by-leaf localhost other-name
issued client postgres root
issued stranger postgres impostor
openssl pkey -in client.key -outform DER -out client+der.key
openssl pkey -in client.key -aes256 -passout pass:hunter2 -out encrypted.key
