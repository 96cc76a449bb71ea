// Command fleet-service-runit runs fleet's agent under runit. It is a template for any supervisor that restarts a program.
package main

import (
	"cmp"
	"context"
	"fmt"

	"fleet.example/fleet/plugins/sdk"
)

var description = sdk.Description{Name: "runit", Version: "1.0.0", Targets: []string{"linux"}, Summary: "runs the agent under runit"}

func main() { sdk.ServeService(description, runit{}) }

type runit struct{ sdk.ServiceDefaults }

func (runit) Detect(ctx context.Context, h sdk.Host) (sdk.Detection, error) {
	for _, dir := range []string{"/etc/service", "/var/service", "/service"} {
		if found, err := sdk.Exists(ctx, h, dir); found || err != nil {
			return sdk.Detection{Score: 90, Reason: "runit supervises " + dir, Scopes: []sdk.Scope{sdk.ScopeSystem},
				SparesSessions: true, LatchAware: true, Details: map[string]string{"dir": dir}}, err
		}
	}
	return sdk.Detection{Reason: "runit's service directory is missing"}, nil
}

// Each account of a machine can have an agent, so the name includes the account.
func name(s sdk.Spec) string { return s.Name + "-" + s.User }
func dir(s sdk.Spec) string  { return "/etc/sv/" + name(s) }
func link(s sdk.Spec) string { return cmp.Or(s.Details["dir"], "/etc/service") + "/" + name(s) }

func (runit) Render(_ context.Context, f sdk.Facts, s sdk.Spec) (sdk.Rendered, error) {
	if s.Scope != sdk.ScopeSystem {
		return sdk.Rendered{}, fmt.Errorf("%w: scope %q", sdk.ErrUnsupported, s.Scope)
	}
	script, err := sdk.StartScript(f, s)
	start := []string{"sv", "up", dir(s)}
	if s.User != "root" {
		start = sdk.WithSudo(start...)
	}
	run := sdk.File{Path: dir(s) + "/run", Mode: 0o755, Owner: "root", Content: script}
	return sdk.Rendered{Unit: name(s), Files: []sdk.File{run}, StartArgv: start}, err
}

// sh runs a script as root. $1 is the service's directory, and $2 is the link that enables it.
func sh(ctx context.Context, h sdk.Host, s sdk.Spec, script string) error {
	_, err := sdk.Output(ctx, h, sdk.Command{Argv: []string{"sh", "-c", script, "sh", dir(s), link(s)}, AsRoot: true})
	return err
}

// supervised waits for runsvdir, which looks for new services every five seconds.
const supervised = `for i in 1 2 3 4 5 6 7 8 9; do sv status "$1" >/dev/null && break; sleep 1; done; `

func (runit) Reload(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return sh(ctx, h, s, `[ -e "$1/run" ] || rm -rf "$1"`)
}

func (runit) Enable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return sh(ctx, h, s, `[ -L "$2" ] || ln -s "$1" "$2"`)
}

func (runit) Start(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return sh(ctx, h, s, supervised+`sv up "$1"`)
}

func (runit) Restart(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	// After a crash, runsv notices the stop a second late. Until then, sv up sends nothing, but sv restart does.
	return sh(ctx, h, s, supervised+`sv -w 20 force-stop "$1"; sv -w 1 restart "$1" || sv up "$1"`)
}

func (runit) Stop(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return sh(ctx, h, s, `sv -w 20 force-stop "$1" || true`)
}

func (runit) Disable(ctx context.Context, h sdk.Host, s sdk.Spec) error {
	return sh(ctx, h, s, `rm -f "$2" && { sv -w 20 force-shutdown "$1" || true; }`)
}

// status prints the state, the process ID, and whether the service starts at boot. $3 is the latch.
const status = `[ -e "$1/run" ] || { echo absent 0 false; exit; }
[ -L "$2" ] && boot=true || boot=false
case $(sv status "$1") in
run:*) [ -e "$3" ] && echo stopped 0 $boot || echo running $(($(cat "$1/supervise/pid") + 0)) $boot ;;
*"want up"* | finish:*) echo starting 0 $boot ;;
*) echo stopped 0 $boot ;;
esac`

func (runit) Status(ctx context.Context, h sdk.Host, s sdk.Spec) (sdk.Status, error) {
	st := sdk.Status{State: sdk.StateUnknown}
	out, err := sdk.Output(ctx, h, sdk.Command{Argv: []string{"sh", "-c", status, "sh", dir(s), link(s), s.Latch}, AsRoot: true})
	if err == nil {
		_, err = fmt.Sscan(out, &st.State, &st.PID, &st.AtBoot)
	}
	return st, err
}
