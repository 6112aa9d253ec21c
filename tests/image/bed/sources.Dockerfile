# The built image with other sources, which takes seconds instead of minutes.
FROM built
ARG KEEP
USER 0
RUN --mount=target=/mnt cd /opt/ss-govern/lib/python*/site-packages && \
    find ssgovern -type f ! -name 'ace.*' ! -name "$KEEP" -delete && \
    find ssgovern -type d -empty -delete && \
    tar -c -C /mnt --exclude __pycache__ --exclude '*.so' ssgovern | tar -x && \
    python -m compileall -q ssgovern
USER 10001:10001
