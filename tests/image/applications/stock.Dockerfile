ARG VERSION
FROM registry.example/ss-govern:$VERSION
COPY stock.py /app/
WORKDIR /app
ENTRYPOINT []
