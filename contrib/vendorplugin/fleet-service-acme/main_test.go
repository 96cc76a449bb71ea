package main

import (
	"context"
	"io/fs"
	"testing"
	"time"

	"fleet.example/fleet/plugins/sdk"
	"fleet.example/fleet/plugins/sdk/conformance"
)

var facts = sdk.Facts{OS: "linux", Arch: "amd64", UID: 1000, User: "dana", Home: "/home/dana", Privilege: sdk.PrivilegeNone}

// emptyHost is a machine without files and programs.
type emptyHost struct{}

func (emptyHost) Facts(context.Context) (sdk.Facts, error)           { return facts, nil }
func (emptyHost) Statfs(context.Context, string) (sdk.FSStat, error) { return sdk.FSStat{}, nil }
func (emptyHost) Progress(context.Context, string)                   {}

func (emptyHost) Run(context.Context, sdk.Command) (sdk.Result, error) {
	return sdk.Result{}, fs.ErrNotExist
}

func (emptyHost) ReadFile(context.Context, string, int) ([]byte, bool, error) {
	return nil, false, fs.ErrNotExist
}

func (emptyHost) Stat(context.Context, string) (sdk.FileInfo, error) {
	return sdk.FileInfo{}, fs.ErrNotExist
}

// TestPassesConformanceChecks runs the checks that need no machine. fleet plugin test --host runs the others.
func TestPassesConformanceChecks(t *testing.T) {
	const data = "/home/dana/agent"
	spec := sdk.Spec{Name: "fleet-agent", Scope: sdk.ScopeUser, User: facts.User, Argv: []string{data + "/agentd", "run"},
		DataDir: data, RuntimeDir: data + "/run", LogFile: data + "/log/service.log", Latch: data + "/latch",
		StartTimeout: time.Minute, StopTimeout: time.Minute}
	env := conformance.ServiceEnv{Description: description, Host: emptyHost{}, Facts: facts, Spec: spec}
	for _, c := range conformance.Service(t.Context(), manager{}, env) {
		if !c.OK {
			t.Errorf("%s: %s", c.Name, c.Detail)
		}
	}
}
