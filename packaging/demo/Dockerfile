# The demo's server and client.
FROM python:3.15-slim
RUN pip install --no-cache-dir fastmcp==4.1.2
WORKDIR /demo
COPY client.py server.py ./
ENV FASTMCP_CHECK_FOR_UPDATES=off
USER 10001
