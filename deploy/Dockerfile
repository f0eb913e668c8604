# syntax=docker/dockerfile:1
# One image, both programs: shoal-node and ctl.  docker build -f deploy/Dockerfile -t shoal .

ARG PYTHON=3.14-slim-bookworm

FROM python:${PYTHON} AS builder
# A compiler for the extension modules. Without it the build would download one, which is slower.
# rclone is for the final stage, where it uploads backups.
RUN apt-get update \
 && apt-get install -y --no-install-recommends gcc libc6-dev rclone \
 && rm -rf /var/lib/apt/lists/*
ENV PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1 PIP_ROOT_USER_ACTION=ignore
WORKDIR /src
# Dependencies first: this layer stays as it is until one of these files changes.
COPY pyproject.toml constraints.txt ./
RUN python -c "import tomllib; print(*tomllib.load(open('pyproject.toml', 'rb'))['project']['dependencies'], sep='\n')" \
      > requirements.txt \
 && pip wheel --wheel-dir /wheels --constraint constraints.txt --requirement requirements.txt
COPY README.md LICENSE setup.py ./
COPY tools/build/*.py tools/build/
COPY node node
COPY gossip gossip
COPY CHANGELOG.md ./
COPY deploy/systemd deploy/systemd
COPY ctl ctl
COPY shoal shoal
RUN pip wheel --wheel-dir /wheels --no-deps . \
 && python -m venv --without-pip /opt/shoal \
 && pip --python /opt/shoal/bin/python install --no-index --find-links /wheels shoal \
 && /opt/shoal/bin/python -c "import node.app.node"

FROM python:${PYTHON}
RUN groupadd --system --gid 999 shoal \
 && useradd --system --uid 999 --gid shoal --home-dir /data --shell /usr/sbin/nologin shoal \
 && install --directory --owner shoal --group shoal --mode 0750 /data
# For Compose's balancer.
RUN apt-get update && apt-get install -y --no-install-recommends haproxy && rm -rf /var/lib/apt/lists/*
# The base image has no bytecode, and its user cannot write any: every health check would compile what it imports.
RUN python -m compileall -q -x '/(site-packages|tests?|idlelib|tkinter|turtledemo)/' \
      "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"
COPY --from=builder /usr/bin/rclone /usr/bin/
COPY --from=builder /usr/share/doc/rclone/copyright /usr/share/doc/rclone/
COPY --from=builder /opt/shoal /opt/shoal
COPY --chmod=0755 deploy/bin/ /usr/local/bin/
COPY --chmod=0644 deploy/haproxy/haproxy.cfg /etc/haproxy/
ENV PATH=/opt/shoal/bin:$PATH \
    PYTHONUNBUFFERED=1
USER shoal
WORKDIR /data
VOLUME /data
EXPOSE 6379 16379
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=5s --timeout=3s --start-period=600s --retries=3 CMD ["node-health"]
# start-node execs the node, which handles signals itself as process 1.
ENTRYPOINT ["start-node"]
