//go:build lint

package layout

import (
	"go/ast"
	"go/types"
	"slices"
	"strconv"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
)

// stepArgs returns the arguments for fleet in a call that gives a remedy.Step its command, and nil for any other node.
// The tests of package advice and the simulated year parse the commands whose arguments are a slice.
func stepArgs(n ast.Node) (args []string) {
	call, is := n.(*ast.CallExpr)
	if !is || call.Ellipsis.IsValid() {
		return nil
	}

	var words []ast.Expr
	switch name := types.ExprString(call.Fun); {
	case slices.Contains([]string{"remedy.Inspect", "remedy.Fix", "remedy.Accept", "remedy.Remove"}, name):
		words = call.Args[1:]
	case strings.HasPrefix(name, "remedy.") && strings.HasSuffix(name, ".ThenRun"):
		words = call.Args
	}

	for _, word := range words {
		args = append(args, sampleOf(word))
	}

	return args
}

// sampleOf returns a possible value of a string expression. The value of a variable is both a name and a duration.
func sampleOf(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.Ident:
		if e.Name == "verb" { // a subcommand of fleet rotate
			return "gate"
		}
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	case *ast.BinaryExpr:
		return sampleOf(e.X) + sampleOf(e.Y)
	}

	return "1h"
}

func TestCommandOfEveryStepParses(t *testing.T) {
	app := cli.App(noVariables, installenv.Build{})
	if app.CheckArgs(t.Context(), []string{"release", "sync", "--accept-gaps"}) == nil {
		t.Fatal("the test accepts a wrong flag")
	}

	count := 0
	eachSourceNode(t, func(path string, n ast.Node) {
		args := stepArgs(n)
		if args == nil {
			return
		}
		count++
		if err := app.CheckArgs(t.Context(), args); err != nil {
			t.Errorf("%s: fleet %s: %v", path, strings.Join(args, " "), err)
		}
		if line := unfilled(path, "fleet "+strings.Join(args, " ")); line != "" {
			t.Errorf("%s: fill in the value: %s", path, line)
		}
	})

	if count < 150 {
		t.Errorf("found only %d steps; was package remedy renamed?", count)
	}
}

func TestErrorsOfReleasesTeamsAndOrdersCarrySteps(t *testing.T) {
	packages := []string{"core/workstation/release", "core/workstation/team", "core/workstation/batch", "core/cli/release", "core/cli/team", "core/cli/order",
		"core/cli/support/batchcmd", "core/cli/support/releasecmd", "core/cli/support/teamautosave"}
	eachSourceNode(t, func(path string, n ast.Node) {
		if name, is := n.(*ast.SelectorExpr); is && name.Sel.Name == "WithHint" && below(path, packages...) {
			t.Errorf("%s: use WithSteps instead of WithHint", path)
		}
	})
}
