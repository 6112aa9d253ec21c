FROM scratch
COPY tini-static busybox /
USER 65535
ENTRYPOINT ["/tini-static", "--", "/busybox", "sleep", "inf"]
