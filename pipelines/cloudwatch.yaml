# Forward every deployment's log to Amazon CloudWatch Logs, through its OTLP endpoint.
#
#   aws logs create-log-group --log-group-name mcp
#   aws logs create-log-stream --log-group-name mcp --log-stream-name mcpp
#   AWS_REGION=eu-west-1 mcpp run pipelines/cloudwatch.yaml
#
# Events wait in the spool while the group or the stream is missing.
# mcpp finds credentials as the AWS CLI does, and needs the permission logs:PutLogEvents. CloudWatch rejects a line that is older
# than 14 days or the group's retention. Its request then becomes dead letters; add `start: now` to skip the existing lines.
sources:
  deployments:
    docker: { all: true, labels: ["${LABEL:-}"] }  # narrow with LABEL=team=web, or replace `all` with `targets: [NAME]`

stages:
  - parse: auto                       # find time, level, message and fields
  - extract: tools                    # tool calls, errors and durations
  - enrich: { host: true, image: true }
  - redact:                           # mask keys, tokens and passwords
      payloads: remove                # `keep` keeps the arguments and results in protocol messages

sinks:
  cloudwatch:
    otlp:
      url: https://logs.${AWS_REGION:-us-east-1}.amazonaws.com/v1/logs
      auth: { aws: { service: logs, region: "${AWS_REGION:-us-east-1}" } }
      headers: { x-aws-log-group: "${LOG_GROUP:-mcp}", x-aws-log-stream: "${LOG_STREAM:-mcpp}" }
    delivery: { events: 2000, bytes: 900kB, linger: 1s }   # CloudWatch takes 1 MiB, and adds 26 bytes for each event

tests:
  - name: a tool call is extracted and its secret is masked
    input: "INFO tool_call: login password=hunter2"
    expect:
      cloudwatch:
        - { tool: login, message: "tool_call: login password=*******", level: INFO }
