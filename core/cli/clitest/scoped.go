package clitest

import (
	"context"
	"strings"

	"fleet.example/fleet/core/command"
)

// PrintedWithPlane returns what a function prints in a program whose hints need --plane A. Its only command is fleet ls.
func PrintedWithPlane(run func(*command.Call) error) string {
	ls := &command.Command{Name: "ls", Run: func(_ context.Context, c *command.Call) error { return run(c) }}
	app := &command.App{Name: "fleet", Commands: []*command.Command{ls}}
	app.HintScope = &command.HintScope{
		Flags:           func(*command.Call) []command.TypedFlag { return []command.TypedFlag{{Name: "plane", Value: "A"}} },
		IsExemptCommand: func([]string) bool { return false },
	}

	var out strings.Builder
	app.Main([]string{"fleet", "ls"}, command.IO{Stdout: &out, Stderr: &out, Getenv: func(string) string { return "" }})
	return out.String()
}
