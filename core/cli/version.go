package cli

import (
	"context"
	"runtime"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
)

// versionDoc is the JSON document with the schema fleet.version/v1.
type versionDoc struct {
	Schema  string `json:"schema"`
	Version string `json:"version"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
}

func versionCommand(version string) *command.Command {
	return &command.Command{
		Name:        "version",
		Summary:     "show the version of fleet",
		Flags:       command.JSONFlags(false),
		SkipsConfig: true,
		Run:         func(_ context.Context, c *command.Call) error { return runVersion(c, version) },
	}
}

func runVersion(c *command.Call, version string) error {
	if c.WantsJSON() {
		return c.PrintJSON(versionDoc{wire.SchemaVersion, version, runtime.Version(), runtime.GOOS, runtime.GOARCH})
	}
	_, err := c.Stdout.Printf("fleet %s\n", version)
	return err
}
