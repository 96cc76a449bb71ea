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
	Version string `json:"version"` // the program's version
	Go      string `json:"go"`      // the version of Go that built the program
	OS      string `json:"os"`      // the operating system, as in GOOS
	Arch    string `json:"arch"`    // the CPU architecture, as in GOARCH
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
