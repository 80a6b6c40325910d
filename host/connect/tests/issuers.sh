# Continues certificates.sh with issuers that have, or lack, the right to sign.

# NAME EXTENSIONS [DAYS]. `req -x509` can neither omit basicConstraints nor set a past date.
authority() {
    printf "$2\n" > extension
    openssl req -new -nodes -newkey $p256 -subj "/CN=$1" -keyout "$1.key" -out request
    openssl x509 -req -in request -signkey "$1.key" -days "${3:-2}" -extfile extension -out "$1.crt"
}

ca=basicConstraints=CA:TRUE
leaf='basicConstraints=CA:FALSE\nsubjectAltName=DNS:localhost'
authority server "$leaf"
authority no-extensions subjectKeyIdentifier=hash
authority usage-only keyUsage=keyCertSign
authority no-cert-sign "$ca\nkeyUsage=digitalSignature"
authority for-clients "$ca\nextendedKeyUsage=clientAuth"
authority policies "$ca\ncertificatePolicies=critical,1.2.3.4"
authority old-root $ca -1
authority short $ca,pathlen:0
authority here "$ca\nnameConstraints=critical,permitted;DNS:localhost"
authority elsewhere "$ca\nnameConstraints=critical,permitted;DNS:example.com"
issued neighbour neighbour root basicConstraints=CA:FALSE
issued unusable unusable root "$ca\nkeyUsage=digitalSignature"
issued old-middle old-middle root $ca -1
issued below-short below-short short $ca
issued below-here below-here here $ca
issued below-elsewhere below-elsewhere elsewhere $ca
# ISSUER+v3 is an ordinary certificate, which webpki accepts, and ISSUER+plain has no extensions.
for issuer in server no-extensions usage-only no-cert-sign for-clients policies old-root short here \
    elsewhere neighbour unusable old-middle below-short below-here below-elsewhere intermediate; do
    issued "$issuer+v3" localhost $issuer "$leaf"
    issued "$issuer+plain" localhost $issuer
done
openssl x509 -in neighbour+v3.crt -out pinned.crt
openssl x509 -in intermediate.crt -out intermediate-alone.crt
