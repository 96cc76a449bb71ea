//go:build lint

package layout

import (
	"bytes"
	"encoding/json"
	"errors"
	"go/parser"
	"go/token"
	"io"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

const module = "fleet.example/fleet/"

// pkg is a package as `go list` describes it. Imports does not include the imports
// of test files.
type pkg struct {
	ImportPath string
	Dir        string
	GoFiles    []string
	CgoFiles   []string
	Imports    []string
}

// packages returns all packages of the project for this platform.
var packages = sync.OnceValues(func() ([]pkg, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,GoFiles,CgoFiles,Imports", module+"...")
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return nil, errors.New(stderr.String())
	}

	var all []pkg
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); err == io.EOF {
			return all, nil
		} else if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
})

func ours(t *testing.T) []pkg {
	t.Helper()
	all, err := packages()
	if err != nil {
		t.Fatal(err)
	}
	if len(all) < 20 {
		t.Fatalf("go list names only %d packages", len(all))
	}
	return all
}

// below() reports whether a package is one of the given roots, or in a directory below one of
// them.
func below(path string, roots ...string) bool {
	for _, r := range roots {
		if path == r || strings.HasPrefix(path, r+"/") {
			return true
		}
	}
	return false
}

// rule limits the imports between packages of the project. Each path also stands for the packages
// below it.
type rule struct {
	from []string // packages that the rule limits
	may  []string // packages of the project that the limited packages are allowed to import
	why  string   // reason for the rule
}

var rules = []rule{
	{from: []string{"core/protocol/wire"}, may: []string{"core/protocol/wire"}, why: "agentd and planed share it, so it depends only on the standard library"},
	{from: []string{"plugins/proto"}, may: []string{"plugins/proto"}, why: "vendors import it without the rest of fleet"},
	{from: []string{"plugins/sdk"}, may: []string{"plugins/sdk", "plugins/proto"}, why: "vendors import it without the rest of fleet"},
	{
		from: []string{"contrib/vendorplugin"},
		may:  []string{"plugins/sdk", "plugins/proto", "contrib/vendorplugin"},
		why:  "the vendor template uses only what vendors can use",
	},
	{from: []string{"agentd"}, may: []string{"agentd", "core", "plugins/sdk"}, why: "agentd and planed share only the wire types"},
	{from: []string{"planed"}, may: []string{"planed", "core"}, why: "agentd and planed share only the wire types"},
	{
		from: []string{"core"},
		may:  []string{"core", "plugins/sdk", "plugins/firstparty", "plugins/crontab", "plugins/logind", "transports/direct"},
		why:  "core is below agentd and planed, and starts plugins as programs",
	},
	{
		from: []string{"core/workstation"},
		may: []string{"core/client", "core/command", "core/depot", "core/fault", "core/install", "core/plugin", "core/protocol", "core/secret", "core/ssh",
			"core/system", "core/text", "core/workstation", "plugins/sdk", "transports/direct"},
		why: "the decisions do not know the commands in core/cli",
	},
	{from: []string{"plugins"}, may: []string{"plugins", "transports"}, why: "our plugins use only what vendors can use"},
	{from: []string{"transports"}, may: []string{"transports", "plugins/sdk"}, why: "our plugins use only what vendors can use"},
	{
		from: []string{"agentd", "planed", "core", "plugins", "transports"},
		may:  []string{"agentd", "planed", "core", "plugins", "transports"},
		why:  "nothing imports cmd or contrib",
	},
}

func TestImportsGoInOneDirection(t *testing.T) {
	for _, r := range rules {
		used := false
		for _, p := range ours(t) {
			from := strings.TrimPrefix(p.ImportPath, module)
			if !below(from, r.from...) {
				continue
			}

			used = true
			for _, imp := range p.Imports {
				to, fleet := strings.CutPrefix(imp, module)
				isForTests := from == "core/cli/clitest" && to == "contrib/test/golden"
				if fleet && !isForTests && !below(to, r.may...) {
					t.Errorf("%s imports %s: %s", from, to, r.why)
				}
			}
		}

		if !used {
			t.Errorf("no package matches the rule for %v; were its paths renamed?", r.from)
		}
	}
}

func TestOnlyCommandsImportCommands(t *testing.T) {
	for _, p := range ours(t) {
		if !below(p.ImportPath, module+"core") || below(p.ImportPath, module+"core/cli") {
			continue
		}
		for _, imp := range p.Imports {
			if below(imp, module+"core/cli") {
				t.Errorf("%s imports %s; pass it values, or move the shared part to core/invocation", p.ImportPath, imp)
			}
		}
	}
}

func TestWireImportsOnlyStandardLibrary(t *testing.T) {
	for _, p := range ours(t) {
		if !below(p.ImportPath, module+"core/protocol/wire") {
			continue
		}
		for _, imp := range p.Imports {
			if below(imp, module+"core/protocol/wire") {
				continue
			}
			if first, _, _ := strings.Cut(imp, "/"); strings.Contains(first, ".") || imp == "net/http" {
				t.Errorf("core/protocol/wire imports %s; want only the standard library, without net/http", imp)
			}
		}
	}
}

func TestOnlyPackageCommandImportsFlagLibrary(t *testing.T) {
	for _, p := range ours(t) {
		if slices.Contains(p.Imports, "github.com/urfave/cli/v2") && p.ImportPath != module+"core/command" {
			t.Errorf("%s imports urfave/cli; declare flags with package command", p.ImportPath)
		}
	}
}

func TestMainPackagesAreSmall(t *testing.T) {
	for _, p := range ours(t) {
		if from := strings.TrimPrefix(p.ImportPath, module); below(from, "cmd") && len(p.GoFiles) > 2 {
			t.Errorf("%s has %d files; cmd is only for main functions", from, len(p.GoFiles))
		}
	}
}

func TestEveryPackageHasDocComment(t *testing.T) {
	for _, p := range ours(t) {
		files := append(append([]string(nil), p.GoFiles...), p.CgoFiles...)
		if len(files) == 0 {
			continue // the package contains only tests
		}
		if strings.Contains(p.ImportPath, "/plugins/proto/fleet/") {
			continue // generated; the .proto files have the documentation
		}

		doc := ""
		for _, name := range files {
			f, err := parser.ParseFile(token.NewFileSet(), filepath.Join(p.Dir, name), nil, parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			if f.Doc != nil {
				doc += f.Doc.Text()
			}
		}

		if len(strings.Fields(doc)) < 5 {
			t.Errorf("%s has no doc comment that says what the package is for", p.ImportPath)
		}
	}
}

// lean lists the packages that small programs must not link. These programs start with every
// command or session, or run on people's machines all the time.
var lean = []struct {
	program string
	without []string
	why     string
}{
	{"cmd/fleet", []string{"fmt", "reflect", "net", "crypto", "encoding", "github.com"}, "fleet starts with every call"},
	{"cmd/agentd", []string{"google.golang.org/grpc", "google.golang.org/protobuf", "github.com/hashicorp/go-plugin", "github.com/minio",
		module + "agentd/relay", module + "core/ssh", module + "core/cli", module + "core/workstation"}, "agentd always runs on the machine"},
	{"cmd/fleet-plugins", []string{module + "core/ssh", module + "core/cli", module + "core/workstation", module + "core/workstation/teamdir",
		module + "core/client/planeclient"}, "every machine carries the installer's steps, and none needs the workstation's code"},
	{"cmd/agentd-shim", []string{"google.golang.org/grpc", "google.golang.org/protobuf", "net/http", "crypto/tls"}, "agentd-shim runs for every session"},
	{"cmd/planed", []string{"google.golang.org/grpc", "github.com/hashicorp/go-plugin", module + "agentd", module + "core/depot"},
		"planed has no plugins, and does not know of depots"},
	{"cmd/depotd", []string{"google.golang.org/grpc", "go.etcd.io/bbolt", module + "planed", module + "agentd"}, "depotd is a small program of its own"},
}

func TestSmallBinariesStayLean(t *testing.T) {
	for _, l := range lean {
		for _, goos := range []string{"linux", "darwin"} {
			cmd := exec.Command("go", "list", "-deps", module+l.program)
			cmd.Env = append(cmd.Environ(), "GOOS="+goos, "CGO_ENABLED=0")
			out, err := cmd.Output()
			if err != nil {
				t.Fatalf("go list -deps %s: %v", l.program, err)
			}

			deps := strings.Fields(string(out))
			if len(deps) < 10 {
				t.Fatalf("%s links only %d packages; go list says %q", l.program, len(deps), out)
			}

			for _, d := range deps {
				if below(d, l.without...) {
					t.Errorf("%s for %s links %s: %s", l.program, goos, d, l.why)
				}
			}
		}
	}
}

func TestTopLevelHasOnlyItsDirectories(t *testing.T) {
	allowed := []string{"core", "plugins", "agentd", "planed", "transports", "cmd", "contrib"}
	for _, p := range ours(t) {
		top, _, _ := strings.Cut(strings.TrimPrefix(p.ImportPath, module), "/")
		if !slices.Contains(allowed, top) {
			t.Errorf("%s must be below one of %v", p.ImportPath, allowed)
		}
	}
}
