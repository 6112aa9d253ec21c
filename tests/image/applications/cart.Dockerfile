FROM python:debian-slim
COPY . /opt/
ENV PATH=/opt/java/bin:$PATH
USER 10002
# The tests share two cores with several JVMs, so each must start cheaply.
ENTRYPOINT ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xverify:none", \
    "-jar", "/opt/app/cart.jar"]
