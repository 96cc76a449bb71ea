package cli

import (
	"context"
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/remote/reach"
)

func TestShortTableOfMuxStillScopesHints(t *testing.T) { // R58
	args := []string{"fleet", "exec", "box", "--", "true"}
	app := appForMux(noVariables, reach.Reach{}, args)
	if app.Whole == nil {
		t.Fatal("exec gets the whole table")
	}

	app.LoadConfig = nil
	app.HintScope = &command.HintScope{Flags: func(*command.Call) []command.TypedFlag { return []command.TypedFlag{{Name: "plane", Value: "A"}} }}
	app.WrapRun = func(_ context.Context, c *command.Call, _ func(context.Context) error) error {
		c.Notef("run: fleet update box")
		return nil
	}

	var stderr strings.Builder
	app.Main(args, command.IO{Stdout: &stderr, Stderr: &stderr, Getenv: noVariables})
	if want := "run: fleet --plane A update box\n"; stderr.String() != want {
		t.Errorf("got %q, want %q", &stderr, want)
	}
}
