# The program catalog. docs/reference/tool-calls.md describes the format; program_catalog.rs defines it.
#
# Four keys exist only here:
#   client     the rules apply only in a log that input/decode/client_log.rs recognises, and need no literal
#   parser     code in program_parsers.rs, for lines that no rule can describe
#   literals   texts that select a record for the parser, or for rules without a literal of their own
#   prefilter  the same, for lines that contain none of LITERALS in prefilter.rs
#
# Entries without rules are read by the general recognisers. A test runs all samples.

programs:
  # Libraries and languages. A log is assigned to the first one that it matches, an image to the last.

  - name: FastMCP
    library: true
    detect:
      log:
        - https://gofastmcp.com
        - fastmcp.server
        - site-packages/fastmcp/
        - "Starting MCP server '"
        - "Error calling tool '"
      variables: [PYTHON_VERSION]
    shows:
      - { calls: "no", errors: some, durations: "no" }
      - { with: "`FASTMCP_LOG_LEVEL=DEBUG`", calls: "yes", errors: some, durations: "no" }
      - { with: "`DetailedTimingMiddleware`", calls: "yes", errors: "yes", durations: "yes" }
    missing:
      calls: FastMCP logs successful calls only at DEBUG
      errors: FastMCP logs some failures by default, but none were found
      durations: FastMCP measures calls only with a middleware
    fixes:
      - id: fastmcp_debug
        where: environment
        what: log calls with their arguments, but without durations
        paste: FASTMCP_LOG_LEVEL=DEBUG
        enables: [calls]
      - id: fastmcp_detailed_timing
        where: code
        what: add this middleware (FastMCP 2, 3 and 4) before the server starts
        paste: |-
          from fastmcp.server.middleware.timing import DetailedTimingMiddleware
          mcp.add_middleware(DetailedTimingMiddleware())
        enables: [calls, errors, durations]
    samples:
      - log: |
          Tool 'ship' completed in 12.50ms
          Tool 'ship' failed after 3.00ms: no stock
        calls: { ship: 2 }
        errors: { ship: [tool] }
        durations_ms: { ship: [12.5, 3] }

  - name: Python
    library: true
    detect:
      log:
        - mcp.server.
        - "Processing request of type "
        - Uvicorn running on
        - '- "POST /mcp HTTP/1.1" '
        - Traceback (most recent call
      variables: [PYTHON_VERSION]
    missing:
      calls: Python's MCP libraries do not log successful calls at the default level
      errors: Python's MCP libraries log only some failures, and none were found
      durations: Python's MCP libraries do not measure calls
    fixes:
      - id: python_line
        where: code
        what: >-
          log one line per call: add @logged below each @mcp.tool() (servers built with the package fastmcp can use
          DetailedTimingMiddleware instead)
        paste: |-
          import functools, inspect, json, sys, time

          def logged(tool):
              @functools.wraps(tool)
              async def call(*args, **kwargs):
                  start, failed = time.perf_counter(), True
                  try:
                      result = tool(*args, **kwargs)
                      result = await result if inspect.isawaitable(result) else result
                      failed = False
                      return result
                  finally:
                      line = {"tool": tool.__name__, "duration_ms": (time.perf_counter() - start) * 1000, "isError": failed}
                      print(json.dumps(line), file=sys.stderr, flush=True)
              return call
        enables: [calls, errors, durations]

  - name: Node
    library: true
    detect:
      log: ["[FastMCP ", "[mcp-proxy]", "\nNode.js v", "node:internal/", /node_modules/]
      variables: [NODE_VERSION]
    missing:
      calls: Node's MCP libraries do not log calls
      errors: Node's MCP libraries do not log calls, even failed ones
      durations: Node's MCP libraries do not measure calls
    fixes:
      - id: node_line
        where: code
        what: "log one line per call: register each handler as logged(NAME, HANDLER)"
        paste: |-
          const logged = (tool, handler) => async (...args) => {
            const start = performance.now();
            let isError = true;
            try {
              const result = await handler(...args);
              isError = Boolean(result.isError);
              return result;
            } finally {
              console.error(JSON.stringify({ tool, duration_ms: performance.now() - start, isError }));
            }
          };
        enables: [calls, errors, durations]

  - name: Rust
    library: true
    detect:
      log: ["rmcp::", RUST_BACKTRACE]
      variables: [RUST_LOG, RUST_VERSION]
    shows:
      - { with: "rmcp 3.13 or later, `rmcp=debug`", calls: without names, errors: protocol errors, durations: "yes" }
      - { with: "rmcp 3.13 or later, `rmcp=trace`", calls: "yes", errors: "yes", durations: "yes" }
    missing:
      calls: rmcp logs requests at debug, and their tool names at trace
      errors: rmcp logs error results at trace only
      durations: rmcp does not measure calls
    fixes:
      - id: rmcp_debug
        where: environment
        what: >-
          enable rmcp request logging, if the server's tracing subscriber reads RUST_LOG; the log then contains
          arguments and results
        paste: RUST_LOG=info,rmcp=trace
        enables: [calls, errors]

  - name: Java
    library: true
    detect:
      log: [io.modelcontextprotocol, org.springframework, ":: Spring Boot ::", org.apache.c, "\n\tat "]
      variables: [JAVA_VERSION, JAVA_HOME]
    missing:
      calls: the Java SDK logs requests at DEBUG only
      errors: the Java SDK logs no responses, and therefore no failures
      durations: the Java SDK does not measure calls
    fixes:
      - id: java_debug
        where: environment
        what: enable SDK request logging; without Spring Boot, set the level of the logger io.modelcontextprotocol
        paste: LOGGING_LEVEL_IO_MODELCONTEXTPROTOCOL=DEBUG
        enables: [calls]

  - name: Go
    library: true
    detect:
      log: [msg=mcp.request, mark3labs/mcp-go, modelcontextprotocol/go-sdk, "\ngoroutine "]
      variables: [GOLANG_VERSION]
    shows:
      - { with: the SDK's example logging middleware, calls: "yes", errors: without names, durations: without names }
    missing:
      calls: Go's MCP libraries do not log calls by default
      errors: Go's MCP libraries do not log failures by default
      durations: Go's MCP libraries do not measure calls by default
    fixes:
      - id: go_middleware
        where: code
        what: >-
          add this middleware for the official SDK (mcp-go has an option instead: server.NewMCPServer(NAME, VERSION,
          server.WithLogger(slog.Default())))
        paste: |-
          server.AddReceivingMiddleware(func(next mcp.MethodHandler) mcp.MethodHandler {
              return func(ctx context.Context, method string, req mcp.Request) (mcp.Result, error) {
                  start := time.Now()
                  result, err := next(ctx, method, req)
                  if call, ok := req.GetParams().(*mcp.CallToolParamsRaw); ok {
                      answer, _ := result.(*mcp.CallToolResult)
                      failed := err != nil || answer != nil && answer.IsError
                      slog.Info("tool call", "tool", call.Name, "duration_s", time.Since(start).Seconds(), "isError", failed)
                  }
                  return result, err
              }
          })
        enables: [calls, errors, durations]

  - name: C# SDK
    library: true
    shows:
      - { with: level Information, calls: "yes", errors: "yes", durations: "yes" }
    parser: csharp_sdk
    literals: ["request handler "]
    prefilter: ["IsError = ", hrew an unhandled]
    samples:
      - log: |
          "add" completed. IsError = True.
          Server (Sums 2.0) method 'tools/call' request handler completed in 3ms.
        calls: { add: 1 }
        errors: { add: [tool] }
        durations_ms: { add: [3] }

  - name: Spring AI
    library: true
    shows:
      - { with: debug level, calls: "yes", errors: "no", durations: "no" }
    rules:
      - { phrase: "Starting execution of tool: {tool}", kind: start, notation: gateway }
      - { phrase: "Successful execution of tool: {tool}", kind: end, notation: gateway }
    samples:
      - log: |
          2026-05-01T08:00:00.100Z DEBUG 7 --- [exec-9] o.s.ai.tool.MethodToolCallback : Starting execution of tool: ship
          2026-05-01T08:00:00.103Z DEBUG 7 --- [exec-9] o.s.ai.tool.MethodToolCallback : Successful execution of tool: ship
        calls: { ship: 1 }

  # Gateways. An end has an outcome only if the gateway inspects the tool's result.

  - name: agentgateway
    shows:
      - { calls: "yes", errors: HTTP and protocol errors, durations: "yes" }
    parser: access_log
    literals: [http.status]
    samples:
      - log: "2026-05-01T08:00:00.000001Z\tinfo\trequest http.status=200 protocol=mcp mcp.method.name=tools/call
          gen_ai.tool.name=ship mcp.error.code=-32602 duration=4ms"
        calls: { ship: 1 }
        errors: { ship: [invalid_params] }
        durations_ms: { ship: [4] }

  - name: ContextForge
    shows:
      - { calls: by the gateway's tool names, errors: "yes", durations: in JSON logs }
    # It logs a call under its own name for the tool and under the server's. Only the former has the outcome.
    rules:
      - { phrase: "Invoking tool: {tool} with arguments", kind: start, notation: gateway }
      - phrase: "Tool {tool} invoked successfully"
        fields: { line: "{*}tool_service{*}", "duration_ms?": "{duration:ms}" }
        outcome: ok
        notation: gateway
      - phrase: "Tool {tool} invocation failed"
        fields:
          line: "{*}tool_service{*}"
          duration_ms?: "{duration:ms}"
          custom_fields.error_message?: "{error}"
        outcome: tool
        notation: gateway
      - { phrase: "[tool_service] ", kind: ignore }
    samples:
      - log: |
          {"message":"Invoking tool: shop-ship with arguments: None"}
          {"message":"[tool_service] MCP tool call started: ship"}
          {"message":"[tool_service] Tool 'shop-ship' invoked successfully","duration_ms":7.5}
          {"message":"[tool_service] Tool 'shop-ask' invocation failed","custom_fields":{"error_message":"timed out"}}
        calls: { shop-ask: 1, shop-ship: 1 }
        errors: { shop-ask: [timeout] }
        durations_ms: { shop-ship: [7.5] }

  - name: Docker MCP gateway
    shows:
      - { calls: "yes", errors: "no", durations: "yes" }
    rules:
      - { phrase: "Calling tool {tool} with arguments", kind: start, notation: gateway }
      - { phrase: "Calling tool {tool} took: {duration}", notation: gateway }
      - { phrase: "Calling tool {tool} took {duration}", notation: gateway }
    samples:
      - log: |
          - Calling tool ship with arguments: {"order":7}
          > Calling tool ship took: 1.2s
        calls: { ship: 1 }
        durations_ms: { ship: [1200] }

  - name: Envoy AI Gateway
    shows:
      - { calls: "yes", errors: HTTP errors, durations: "yes" }
    parser: access_log
    literals: [response_code]
    samples:
      - log: '{"duration":7,"mcp.method.name":"tools/call","mcp.tool.name":"ship","response_code":504}'
        calls: { ship: 1 }
        errors: { ship: [timeout] }
        durations_ms: { ship: [7] }

  - name: Lasso MCP gateway
    shows:
      - { calls: "yes", errors: exceptions, durations: "no" }
    rules:
      - { phrase: "Executing dynamic tool {tool}", kind: start, notation: gateway }
      - { phrase: "Error executing dynamic tool {tool}:{error}", kind: error, notation: error }
      - { phrase: "Sanitization policy violation for dynamic tool {tool}:{error}", kind: error, notation: error }
    samples:
      - log: |
          Executing dynamic tool 'shop_ship' (proxied from shop/ship)
          Error executing dynamic tool 'shop_ship': closed
        calls: { shop_ship: 1 }
        errors: { shop_ship: [tool] }

  - name: LibreChat
    shows:
      - { calls: "no", errors: "yes", durations: "no" }
    parser: librechat
    literals: ["[MCP]["]
    samples:
      - log: "2026-05-01 08:00:00 error: [MCP][User: 7][shop][ship] Tool call failed: timed out"
        errors: { ship: [timeout] }

  - name: LiteLLM
    shows:
      - { calls: "yes", errors: exceptions, durations: "no" }
    rules:
      - { phrase: "MCP client calling tool {tool}", kind: start, notation: gateway }
      # It logs an error result as completed.
      - { phrase: "MCP client tool call {tool} completed", kind: end, notation: gateway }
      - { phrase: "MCP client call_tool failed - {error}, Tool: {tool}", notation: gateway }
      - { phrase: "MCP client call_tool failed - {error}", outcome: tool, notation: gateway }
      - { phrase: "HTTPException in MCP tool call: {error:named}", kind: error, notation: error }
    samples:
      - log: |
          08:00:00 - LiteLLM:INFO: client.py:1 - MCP client calling tool 'ship'
          08:00:00 - LiteLLM:ERROR: client.py:2 - MCP client call_tool failed - Error: reset, Tool: ship, Server: s
          08:00:02 - LiteLLM:ERROR: operations.py:3 - HTTPException in MCP tool call: 404: Tool 'gone' not found
        calls: { ship: 1 }
        errors: { gone: [unknown_tool], ship: [tool] }

  - name: mcp-hub
    shows:
      - { calls: "no", errors: exceptions, durations: "no" }
    rules:
      - { phrase: "Error executing tools {tool}:{error}", kind: error, notation: error }
      - { fields: { data.tool: "{tool}", data.server: "{*}", code: "{*}" }, kind: error, notation: error }
    literals: ['"code']
    samples:
      - log: |
          {"type":"error","message":"Tool not found","data":{"server":"shop","tool":"gone"},"code":"TOOL_ERROR"}
          {"type":"debug","message":"Error executing tools 'quote': closed","data":{}}
        errors: { gone: [unknown_tool], quote: [tool] }

  - name: mcp-remote
    shows:
      - { calls: without names, errors: "no", durations: "no" }
    rules:
      # With --debug it repeats each line after [TIME][PID].
      - { phrase: "[Local→Remote] tools/call", fields: { line: "{*}Z][{*}" }, kind: ignore }
      - { phrase: "[Local→Remote] tools/call", kind: start, notation: bare }
    samples:
      - log: |
          [7] [Local→Remote] tools/call
          [2026-05-01T08:00:00.000Z][7] [Local→Remote] tools/call
        calls: { "?": 1 }

  - name: MCPHub
    shows:
      - { calls: "yes", errors: "no", durations: "no" }
    rules:
      - { phrase: "Handling CallToolRequest for tool: {tool}", kind: start, notation: gateway }
    samples:
      - log: "[2026-05-01T08:00:00.000Z] [INFO] [42] [main] Handling CallToolRequest for tool: ship"
        calls: { ship: 1 }

  - name: mcpo
    shows:
      - { calls: "yes", errors: "yes", durations: "no" }
    # It logs a traceback for every failure, including error results.
    rules:
      - { phrase: "Calling endpoint: {tool}, with ", kind: start, notation: gateway }
      - { phrase: "Unexpected error calling {tool}: Traceback{error:traceback}", kind: error, notation: gateway }
      - { phrase: "MCP Error calling {tool}: Traceback{error:traceback}", kind: error, notation: gateway }
    samples:
      - log: |
          2026-05-01 08:00:00,100 - INFO - Calling endpoint: ship, with args: {'n': 1}
          2026-05-01 08:00:00,200 - INFO - MCP Error calling ship: Traceback (most recent call last):
            File "main.py", line 3, in tool
              raise HTTPException(status_code=500, detail=detail)
          fastapi.exceptions.HTTPException: 500: Request timed out
        calls: { ship: 1 }
        errors: { ship: [timeout] }

  - name: supergateway
    shows:
      - { calls: "yes", errors: "yes", durations: "no" }

  - name: ToolHive
    shows:
      - { with: the audit log, calls: "yes", errors: by `outcome`, durations: "yes" }
    rules:
      - fields:
          type: mcp_tool_call
          audit_id: "{*}"
          outcome: denied
          target.name?: "{tool}"
          metadata.extra.duration_ms?: "{duration:ms}"
        outcome: protocol
        notation: record
      - fields:
          type: mcp_tool_call
          audit_id: "{*}"
          outcome: "{outcome}"
          target.name?: "{tool}"
          metadata.extra.duration_ms?: "{duration:ms}"
        notation: record
    samples:
      - log: |
          {"audit_id":"1","type":"mcp_tool_call","outcome":"denied","target":{"name":"ask"}}
          {"audit_id":"2","type":"mcp_tool_call","outcome":"success","target":{"name":"ship"},"metadata":{"extra":{"duration_ms":4}}}
        calls: { ask: 1, ship: 1 }
        errors: { ask: [protocol] }
        durations_ms: { ship: [4] }

  # Desktop clients. json_rpc.rs reads the messages that they log in full.

  - name: Claude Code
    client: true
    shows:
      - { calls: "yes", errors: "yes", durations: "in whole seconds from 1 s on, and for failures" }
    rules:
      - { phrase: "Calling MCP tool: {tool}", fields: &entry { cwd: "{*}", sessionId: "{*}" }, kind: start }
      - { phrase: "Tool {tool} completed successfully in {duration}", fields: *entry, outcome: ok }
      - { phrase: "Tool {tool} failed after 0s:{error}", fields: *entry, outcome: tool }
      - { phrase: "Tool {tool} failed after {duration}:{error}", fields: *entry, outcome: tool }
      - { fields: *entry, kind: ignore }
    samples:
      - log: |
          {"debug":"Calling MCP tool: ship","timestamp":"2026-05-01T08:00:00.001Z","sessionId":"7","cwd":"/"}
          {"debug":"Tool 'ship' still running (60s elapsed)","timestamp":"2026-05-01T08:01:00.001Z","sessionId":"7","cwd":"/"}
          {"debug":"Tool 'ship' completed successfully in 1m 2s","timestamp":"2026-05-01T08:01:02.001Z","sessionId":"7","cwd":"/"}
          {"debug":"Calling MCP tool: ship","timestamp":"2026-05-01T08:01:02.101Z","sessionId":"7","cwd":"/"}
          {"error":"Error calling tool 'ship': no stock","timestamp":"2026-05-01T08:01:02.201Z","sessionId":"7","cwd":"/"}
          {"debug":"Tool 'ship' failed after 0s: no stock","timestamp":"2026-05-01T08:01:02.201Z","sessionId":"7","cwd":"/"}
        calls: { ship: 2 }
        errors: { ship: [tool] }
        durations_ms: { ship: [62000] }

  - name: Claude Desktop
    client: true
    shows:
      - { with: versions that log whole messages, calls: "yes", errors: "yes", durations: "yes" }
      - { with: versions that log summaries, calls: without names, errors: protocol errors, durations: "yes" }
    rules:
      - { phrase: 'Message from client: method="tools/call" id={id}', kind: start, notation: rpc }
      - { phrase: "Message from server: id={id} result", kind: end, notation: rpc }
      - { phrase: "Message from server: id={id} error(code=-32602", outcome: invalid_params, notation: rpc }
      - { phrase: "Message from server: id={id} error", outcome: protocol, notation: rpc }
      - { phrase: "Failed to spawn process:{error}", fields: { line: "Failed to spawn process: {*}" }, kind: exit }
      # The next connection uses the same ids.
      - { phrase: Server transport closed, fields: { line: "{*}Z [{*}] [{*}] Server transport{*}" }, kind: exit }
      - { phrase: Server started and connected, fields: { line: "{*}Z [{*}] [{*}] Server started{*}" }, kind: exit }
    samples:
      - log: |
          2026-05-01T08:00:00.001Z [shop] [info] Message from client: method="tools/call" id=2 params
          2026-05-01T08:00:00.005Z [shop] [info] Message from server: id=2 error(code=-32603)
          2026-05-01T08:00:01.001Z [shop] [info] Message from client: method="tools/call" id=3 params
          2026-05-01T08:00:02.001Z [shop] [info] Server transport closed
          2026-05-01T08:00:09.001Z [shop] [info] Message from server: id=3 result
        calls: { "?": 2 }
        errors: { "?": [protocol, lost] }
        durations_ms: { "?": [4] }
      - log: |
          2026-05-01T08:00:00.001Z [info] [a] Message from client: {"method":"tools/call","params":{"name":"ask"},"jsonrpc":"2.0","id":2}
          2026-05-01T08:00:00.002Z [info] [b] Message from client: {"method":"tools/call","params":{"name":"ship","arguments":[1...]},"jsonrpc":"2.0","id":2}
          2026-05-01T08:00:00.009Z [info] [b] Message from server: {"jsonrpc":"2.0","id":2,"result":{"content":[{...}],"isError":true}}
          2026-05-01T08:01:00.001Z [info] [a] Message from client: {"jsonrpc":"2.0","method":"notifications/cancelled","params":{"requestId":2}}
        calls: { ask: 1, ship: 1 }
        errors: { ask: [cancelled], ship: [tool] }
        durations_ms: { ship: [7] }

  - name: Cursor
    shows:
      - { with: debug level in later versions, calls: "yes", errors: protocol errors, durations: "no" }
    rules:
      # This line has Cursor's own spelling of the name.
      - { fields: { line: "{*}Handling CallTool action for tool {*}" }, kind: ignore }
      - { fields: { line: "{*}Calling tool {tool} with toolCallId{*}" }, kind: start, notation: gateway }
      - { fields: { line: "{*} [info] {*}Calling tool {tool}" }, kind: start, notation: gateway }
      # It logs an error result as a success, and no end after a failure.
      - { fields: { line: "{*} [{*}] {*}Successfully called tool {tool}" }, kind: end, notation: gateway }
    samples:
      - log: |
          2026-05-01 08:00:00.001 [info] Handling CallTool action for tool 'ship_it'
          2026-05-01 08:00:00.002 [info] Calling tool 'ship-it' with toolCallId: call_7
          2026-05-01 08:00:00.009 [error] Error calling tool 'ship-it': MCP error -32001: Request timed out
          2026-05-01 08:00:05.001 [info] shop: Handling CallTool action for tool 'ship_it'
          2026-05-01 08:00:05.002 [info] shop: Calling tool 'ship-it'
          2026-05-01 08:00:05.009 [info] shop: Successfully called tool 'ship-it'
        calls: { ship-it: 2 }
        errors: { ship-it: [timeout] }

  - name: VS Code
    client: true
    shows:
      - { with: log level Debug, calls: "yes", errors: "yes", durations: "yes" }
    rules:
      - { phrase: "Connection state: Error{error}", fields: &state { line: "{*} [info] Connection state: {*}" }, kind: exit }
      - { phrase: "Connection state: Stopped", fields: *state, kind: exit }
    samples:
      - log: |
          2026-05-01 08:00:00.001 [debug] [editor -> server] {"jsonrpc":"2.0","id":2,"method":"tools/call","params":{"name":"ship"}}
          2026-05-01 08:00:00.004 [debug] [server -> editor] {"jsonrpc":"2.0","id":2,"result":{"content":[]}}
          2026-05-01 08:00:01.001 [debug] [editor -> server] {"jsonrpc":"2.0","id":3,"method":"tools/call","params":{"name":"ship"}}
          2026-05-01 08:00:02.001 [info] Connection state: Error Process exited with code 1
        calls: { ship: 2 }
        errors: { ship: [lost] }
        durations_ms: { ship: [3] }

  # Servers.

  - name: AWS IAM MCP server
    detect: { log: [awslabs.iam_mcp_server], names: [iam-mcp-server] }
    shows:
      - { calls: "no", errors: "yes", durations: "no" }
    missing:
      calls: it logs no successful call, whatever FASTMCP_LOG_LEVEL is

  - name: Context7
    detect: { log: [Context7 Documentation MCP Server], names: [context7] }
    shows:
      - { calls: "no", errors: "no", durations: "no" }
    missing:
      calls: Context7 logs no calls
      errors: Context7 logs the text of some errors, without a tool or a level

  - name: Desktop Commander
    detect: { log: ['"logger":"desktop-commander"'], names: [desktop-commander] }
    shows:
      - { calls: without names, errors: without names, durations: "no" }

  - name: git-mcp-server
    shows:
      - { calls: "yes", errors: exceptions, durations: "yes" }

  - name: GitLab MCP server
    detect: { log: [GitLab MCP Server] }
    shows:
      - { calls: "yes", errors: "yes", durations: "yes" }
    samples:
      - log: |
          {"level":30,"tool":"get_project","event":"tool_call_start","msg":"tool_call_start: get_project"}
          {"level":30,"tool":"get_project","event":"tool_call_done","durationMs":99,"msg":"tool_call_done: get_project (99ms)"}
        calls: { get_project: 1 }
        durations_ms: { get_project: [99] }

  - name: kubernetes-mcp-server
    shows:
      - { with: log level 5, calls: "yes", errors: "no", durations: "no" }
    rules:
      - { phrase: "mcp tool call: {tool}(", kind: start, notation: gateway }
    samples:
      - log: 'I0501 08:00:00.000001       1 middleware.go:9] "mcp tool call: pods_get(map[name:a])"'
        calls: { pods_get: 1 }

  - name: MarkItDown
    detect: { log: ["'convert_to_markdown'"], names: [markitdown] }
    shows:
      - { calls: "no", errors: "yes", durations: "no" }
    missing:
      calls: it logs no successful call, whatever FASTMCP_LOG_LEVEL is
    samples:
      - log: "Tool 'convert_to_markdown' rejected arguments: ['uri']"
        errors: { convert_to_markdown: [invalid_params] }

  - name: MCP Toolbox
    shows:
      - { with: debug level, calls: "yes", errors: unknown tools, durations: "no" }
    rules:
      - { phrase: "tool name: {tool}", fields: { level: DEBUG }, kind: start, notation: gateway }
      - { phrase: "invalid tool name: tool with name {tool}", kind: error, outcome: unknown_tool, notation: error }
    samples:
      - log: |
          2026-05-01T08:00:00.100Z DEBUG "tool name: gone"
          2026-05-01T08:00:00.200Z DEBUG "invalid tool name: tool with name \"gone\" does not exist"
        calls: { gone: 1 }
        errors: { gone: [unknown_tool] }

  - name: mcp-atlassian
    detect: { log: [mcp_atlassian., Atlassian MCP], names: [mcp-atlassian] }
    shows:
      - { calls: "no", errors: except unknown tools, durations: "no" }
      - { with: "`-vv`", calls: "yes", errors: except unknown tools, durations: "no" }
    missing:
      calls: mcp-atlassian logs successful calls only with -vv
    fixes:
      - id: atlassian_debug
        where: arguments
        what: log calls with their arguments, but without durations
        paste: -vv
        enables: [calls]

  - name: mcp-clickhouse
    detect: { log: [" - mcp-clickhouse - "], names: [mcp-clickhouse, mcp/clickhouse] }
    shows:
      - { calls: "no", errors: wrong arguments, durations: "no" }
      - { with: "`FASTMCP_LOG_LEVEL=DEBUG`", calls: "yes", errors: wrong arguments, durations: "no" }
    missing:
      errors: mcp-clickhouse returns a failed chDB query as a normal result
    fixes:
      - id: fastmcp_debug
        where: environment
        what: log calls with their arguments, but without durations
        paste: FASTMCP_LOG_LEVEL=DEBUG
        enables: [calls]

  - name: n8n-mcp
    shows:
      - { calls: "over HTTP at debug level, without names", errors: "exceptions, if logged", durations: "no" }
    rules:
      - { phrase: "Executing tool: {tool}", fields: { line: "{*}[n8n-mcp]{*}" }, kind: start, notation: handler }
    samples:
      - log: "[2026-05-01T08:00:00.000Z] [n8n-mcp] [DEBUG] Executing tool: ship { n: 1 }"
        calls: { ship: 1 }

  - name: OpenSearch MCP server
    detect: { log: [mcp_server_opensearch] }
    shows:
      - { calls: "yes", errors: "yes", durations: "yes" }

  - name: Playwright MCP
    detect:
      log: [" pw:mcp:", "For legacy SSE transport support, you can use the /sse"]
      names: [playwright/mcp, mcp/playwright]
    shows:
      - { calls: "no", errors: "no", durations: "no" }
      - { with: "`DEBUG=pw:mcp*`", calls: "yes", errors: "yes", durations: "yes" }
    missing:
      calls: Playwright logs calls only with DEBUG=pw:mcp*
      errors: Playwright logs results only with DEBUG=pw:mcp*
      durations: Playwright logs the times of calls only with DEBUG=pw:mcp*
    fixes:
      - id: playwright_debug
        where: environment
        what: log requests and results; the log then contains the visited pages
        paste: DEBUG=pw:mcp*
        enables: [calls, errors, durations]

  - name: Postgres MCP Pro
    detect: { log: [Starting PostgreSQL MCP Server], names: [postgres-mcp] }
    shows:
      - { calls: without names, errors: unknown tools, durations: "no" }

  - name: Redis MCP server
    detect: { log: [Starting the Redis MCP Server], names: [redis-mcp-server, mcp/redis] }
    shows:
      - { calls: "no", errors: unknown tools, durations: "no" }
      - { with: "`MCP_REDIS_LOG_LEVEL=DEBUG`", calls: without names, errors: unknown tools, durations: "no" }
    missing:
      calls: it logs only warnings; MCP_REDIS_LOG_LEVEL=DEBUG adds calls, but not their tool names

  - name: Serena
    shows:
      - { calls: "yes", errors: exceptions, durations: "yes" }
    parser: serena
    literals: [serena.]
    samples:
      - log: |
          INFO  2026-05-01 08:00:00,200 [Task-2:FindFileTool] serena.task_executor:start:2 - Task-2:FindFileTool starting ...
          INFO  2026-05-01 08:00:00,300 [Task-2:FindFileTool] serena.task_executor:stop:3 - Task-2:FindFileTool completed in 0.100 seconds
        calls: { find_file: 1 }
        durations_ms: { find_file: [100] }
