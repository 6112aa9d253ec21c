FROM scratch
COPY . /
ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin \
    PIP_CERT=/etc/ssl/build-ca.crt \
    NODE_EXTRA_CA_CERTS=/etc/ssl/build-ca.crt
