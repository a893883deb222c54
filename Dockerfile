# A team server. docs/how-to/containers.md describes its use.
FROM debian:trixie-slim

# Debian removes a version from its mirrors when it has a fix for it, so a pin would break the build.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends ca-certificates python3 python3-venv \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --home-dir /var/lib/claudebench claudebench \
    && install -d -m 700 -o claudebench -g claudebench /var/lib/claudebench \
    && python3 -m venv /opt/claudebench
ENV PATH=/opt/claudebench/bin:$PATH

WORKDIR /usr/src/claudebench
COPY requirements/runtime.txt ./
RUN pip install --no-cache-dir --require-hashes --only-binary :all: --requirement runtime.txt
COPY . ./
RUN pip install --no-cache-dir --no-deps --no-build-isolation .

USER 10001
WORKDIR /var/lib/claudebench
ENV CLAUDEBENCH_HOST=0.0.0.0 CLAUDEBENCH_DATA_DIR=/var/lib/claudebench/data
VOLUME /var/lib/claudebench
EXPOSE 7420
HEALTHCHECK --interval=10s --timeout=10s --start-period=60s \
    CMD ["python", "-c", "import urllib.request as r; r.build_opener(r.ProxyHandler({})).open('http://127.0.0.1:7420/health')"]
CMD ["claudebench", "up"]
