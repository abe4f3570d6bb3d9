# Archive every deployment's log in Amazon S3 or a compatible store, in compressed objects of up to a minute.
#
#   BUCKET=my-logs AWS_REGION=eu-west-1 mcpp run pipelines/s3.yaml
#   AWS_REGION=eu-west-1 mcpp analyze s3://my-logs/mcp --since 24h
#
# Credentials come from the environment, ~/.aws or the machine's role. For another store, set AWS_ENDPOINT_URL.
sources:
  deployments:
    docker: { all: true, labels: ["${LABEL:-}"] }  # includes new containers; narrow with LABEL=team=web

stages:
  - parse: auto                       # find time, level, message and fields
  - extract: tools                    # tool calls, errors and durations
  - redact: {}                        # mask keys, tokens and passwords

sinks:
  archive:
    s3:
      bucket: ${BUCKET:-mcp-logs}
      prefix: mcp/%Y/%m/%d/
      # headers: { x-amz-storage-class: INTELLIGENT_TIERING }

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      archive:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
