//go:build lint

package layout

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// eachSourceNode visits the programs' source without its tests and its help texts. The paths are relative to the repository.
func eachSourceNode(t *testing.T, visit func(path string, n ast.Node)) {
	const top = "../../../"
	read := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") ||
			strings.Contains(path, "testdata") || strings.Contains(path, "test/") {
			return err
		}

		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}

		ast.Inspect(file, func(n ast.Node) bool {
			if field, is := n.(*ast.KeyValueExpr); is {
				if key, is := field.Key.(*ast.Ident); is && key.Name == "Help" {
					return false
				}
			}
			visit(strings.TrimPrefix(path, top), n)
			return true
		})

		return nil
	}

	for _, dir := range []string{"agentd", "core", "planed", "plugins"} {
		if err := filepath.WalkDir(top+dir, read); err != nil {
			t.Fatal(err)
		}
	}
}

var (
	hintedCommand = regexp.MustCompile(`\b(fleet|planed) [a-z][^;,:\n]*`)
	// unfilledWord has the words for things that exist, so that the program can know them.
	unfilledWord = regexp.MustCompile(`[ =.](MACHINES?|NAME|DIR|HOST|ORDER|BATCH|SESSION|PERSON|RELEASE|VALUE)\b`)
	// personChooses has the places at which only the person knows the value: something new, or one of many.
	personChooses = regexp.MustCompile(
		`(team add|--key|--invite|person add|token add|admit|image build|--name|--release|rename \S+|token rm|image retire|team rm) NAME|` +
			`(team init|team forget|--each|=VERSION|init --data|export --data) DIR|(install|link \S+|--host) HOST`)
	// filledLater has the sources whose word MACHINE passes through fault.FillMachineName or command.App.UnknownCommandHints.
	filledLater = []string{"agentd/", "plugins/", "core/cli/guesses.go", "core/workstation/batch/each.go",
		"core/install/steps/serviceplan.go", "core/install/steps/servicerecovery.go", "core/install/servicestate/", "planed/machine/blockers.go"}
)

// unfilled returns the first command in a message that has a word which the program should have filled in, or "".
func unfilled(path, message string) string {
	if slices.ContainsFunc(filledLater, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
		message = strings.ReplaceAll(message, " MACHINE", " box")
	}
	for _, line := range hintedCommand.FindAllString(message, -1) {
		if unfilledWord.MatchString(personChooses.ReplaceAllString(line, "")) {
			return line
		}
	}
	return ""
}

func TestHintsHaveNoUnfilledWords(t *testing.T) {
	for _, bad := range []string{"run fleet update MACHINE", "planed status --data DIR", "fleet team use DIR", "fleet release keep NAME"} {
		if unfilled("core/cli/x.go", bad) == "" {
			t.Errorf("the test accepts %q", bad)
		}
	}

	eachSourceNode(t, func(path string, n ast.Node) {
		if literal, is := n.(*ast.BasicLit); is && strings.HasPrefix(literal.Value, `"`) { // the topics of the help are raw strings
			message, _ := strconv.Unquote(literal.Value)
			if line := unfilled(path, message); line != "" {
				t.Errorf("%s: fill in the value: %s", path, line)
			}
		}
	})
}

// A machine that joined with the script from fleet admit never had a bundle, and that script works only once.
func TestHintsSayWhereBundleComesFrom(t *testing.T) {
	assumesBundle := regexp.MustCompile(`sh fleet-join\.sh|run the bundle (again|as|on)\b`)
	eachSourceNode(t, func(path string, n ast.Node) {
		literal, is := n.(*ast.BasicLit)
		if is && assumesBundle.MatchString(literal.Value) && !strings.Contains(literal.Value, "fleet artifact bundle") {
			t.Errorf("%s: name fleet artifact bundle as the way to get the file: %s", path, literal.Value)
		}
	})
}

func TestSSHHintsNameNoFlagThatCommandsLack(t *testing.T) {
	eachSourceNode(t, func(path string, n ast.Node) {
		if literal, is := n.(*ast.BasicLit); is && strings.HasPrefix(path, "core/ssh/") && strings.Contains(literal.Value, "with -i") {
			t.Errorf("%s: most commands have no -i for a key: %s", path, literal.Value)
		}
	})
}

func TestCommandsPrintTimesInOneForm(t *testing.T) {
	eachSourceNode(t, func(path string, n ast.Node) {
		name, is := n.(*ast.SelectorExpr)
		printsForPeople := below(path, "core/cli", "core/invocation", "core/keyring", "core/mux", "core/remote", "core/ssh", "core/workstation/teamdir")
		writesLog := path == "core/mux/server/call.go" // the time of a panic
		if is && printsForPeople && !writesLog && slices.Contains([]string{"RFC3339", "RFC1123", "TimeOnly"}, name.Sel.Name) {
			t.Errorf("%s: use printable.Time, not time.%s", path, name.Sel.Name)
		}
	})
}
