// The OpenTelemetry Collector's OTLP receiver and exporters, with their settings as JSON.
//
//	collector receive SETTINGS      prints "ready", then each request as OTLP JSON
//	collector bodies SETTINGS       the same, but only the body of each log record
//	collector grpc|http SETTINGS    exports the OTLP JSON on standard input
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"

	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/exporter"
	"go.opentelemetry.io/collector/exporter/otlpexporter"
	"go.opentelemetry.io/collector/exporter/otlphttpexporter"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/pdata/ptrace"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
)

var (
	ctx       = context.Background()
	host      = componenttest.NewNopHost()
	telemetry = componenttest.NewNopTelemetrySettings()
	out       = log.New(os.Stdout, "", 0)
)

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func configure(factory component.Factory) component.Config {
	var given map[string]any
	check(json.Unmarshal([]byte(os.Args[2]), &given))
	config := factory.CreateDefaultConfig()
	check(confmap.NewFromStringMap(given).Unmarshal(config))
	return config
}

func bodies(logs plog.Logs) (text []byte, _ error) {
	for _, resource := range logs.ResourceLogs().All() {
		for _, scope := range resource.ScopeLogs().All() {
			for _, record := range scope.LogRecords().All() {
				text = append(text, record.Body().AsString()+"\n"...)
			}
		}
	}
	return text, nil
}

func receive(marshal func(plog.Logs) ([]byte, error)) {
	factory := otlpreceiver.NewFactory()
	config := configure(factory)
	settings := receiver.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: telemetry}
	logs := must(consumer.NewLogs(func(_ context.Context, logs plog.Logs) error {
		return out.Output(0, string(must(marshal(logs))))
	}))
	traces := must(consumer.NewTraces(func(_ context.Context, traces ptrace.Traces) error {
		return out.Output(0, string(must((&ptrace.JSONMarshaler{}).MarshalTraces(traces))))
	}))
	// Both signals share one receiver.
	must(factory.CreateLogs(ctx, settings, config, logs))
	check(must(factory.CreateTraces(ctx, settings, config, traces)).Start(ctx, host))
	out.Print("ready")
	select {}
}

func export(factory exporter.Factory) {
	config, input := configure(factory), must(io.ReadAll(os.Stdin))
	settings := exporter.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: telemetry}
	logs, traces := must(factory.CreateLogs(ctx, settings, config)), must(factory.CreateTraces(ctx, settings, config))
	check(logs.Start(ctx, host))
	check(traces.Start(ctx, host))
	check(logs.ConsumeLogs(ctx, must((&plog.JSONUnmarshaler{}).UnmarshalLogs(input))))
	check(traces.ConsumeTraces(ctx, must((&ptrace.JSONUnmarshaler{}).UnmarshalTraces(input))))
}

func main() {
	switch os.Args[1] {
	case "receive":
		receive((&plog.JSONMarshaler{}).MarshalLogs)
	case "bodies":
		receive(bodies)
	case "grpc":
		export(otlpexporter.NewFactory())
	case "http":
		export(otlphttpexporter.NewFactory())
	default:
		log.Fatal("choose receive, bodies, grpc or http")
	}
}
