//go:build lint

package layout

import (
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// managerName matches a Go string that is the name of a service manager or of its command.
var managerName = regexp.MustCompile(`^"(systemd|launchd|openrc|runit|systemctl|launchctl|rc-service)"$`)

// mayNameManager lists the files outside of plugins that know a service manager, and why. None of them starts an agent.
var mayNameManager = map[string]string{
	"agentd/agent/groups.go":              "systemd delegates a cgroup, and renews the groups of a system service",
	"agentd/cli/enrollservice.go":         "only systemd's user manager keeps /run/user",
	"agentd/cli/otherhost.go":             "systemd would restart the agent of another host",
	"agentd/cli/run.go":                   "launchd would not restart an agent that exits with code 0",
	"agentd/proberunner/proberunner.go":   "old service records lack their needs",
	"agentd/hostshutdown/boot.go":         "asks whether the machine boots, and whether it has made a soft reboot",
	"agentd/hostshutdown/reboot.go":       "reboots in spite of an inhibitor",
	"agentd/hostshutdown/hostshutdown.go": "asks whether the machine shuts down",
	"core/cli/clitest/samples.go":         "sample data",
	"core/install/osservice/boot.go":      "released installs lack the marker that other managers need",
	"core/install/osservice/name.go":      "finds the units of older versions",
	"core/plugin/localhost/localhost.go":  "names process 1",
	"planed/setup/host.go":                "starts the units of the package fleet-plane, which exist only for systemd",
}

// TestOnlyPluginsNameServiceManagers keeps out code that works with fleet's service managers and not with a vendor's.
func TestOnlyPluginsNameServiceManagers(t *testing.T) {
	all, err := packages()
	if err != nil {
		t.Fatal(err)
	}

	for _, p := range all {
		dir := strings.TrimPrefix(p.ImportPath, module)
		if strings.HasPrefix(dir, "plugins/") || strings.HasPrefix(dir, "contrib/") {
			continue
		}
		for _, file := range p.GoFiles {
			name := firstManagerName(t, filepath.Join(p.Dir, file))
			if name != "" && mayNameManager[dir+"/"+file] == "" {
				t.Errorf("%s/%s names %s; let the service manager's plugin declare what the code needs", dir, file, name)
			}
		}
	}
}

func firstManagerName(t *testing.T, file string) string {
	source, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}

	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile(file, -1, len(source)), source, nil, 0)
	for {
		_, kind, text := s.Scan()
		if kind == token.EOF {
			return ""
		}
		if kind == token.STRING && managerName.MatchString(text) {
			return text
		}
	}
}
