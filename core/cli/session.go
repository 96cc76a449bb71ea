package cli

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

const (
	groupSession = "Session"
	groupMachine = "Machines"
	groupAdmin   = "Administration"
	groupTools   = "Tools"
)

// onPlane calls f() with a client for the selected plane.
func onPlane(c *command.Call, f func(*planeclient.Client) error) error {
	p, client, err := operator.Connect(c)
	if err != nil {
		return err
	}
	defer client.Close()
	signing(c, p, client)
	return f(client)
}

// versionDoc is the JSON document with the schema fleet.version/v1.
type versionDoc struct {
	Schema  string `json:"schema"`
	Version string `json:"version"`
	Go      string `json:"go"`
	OS      string `json:"os"`
	Arch    string `json:"arch"`
}

func versionCommand(version string) *command.Command {
	return &command.Command{Name: "version", Group: groupTools, Summary: "show the version of fleet", Flags: command.JSONFlags(false), NoConfig: true,
		Run: func(_ context.Context, c *command.Call) error {
			if c.WantsJSON() {
				return c.Print(versionDoc{wire.SchemaVersion, version, runtime.Version(), runtime.GOOS, runtime.GOARCH})
			}
			_, err := c.Stdout.Printf("fleet %s\n", version)
			return err
		}}
}

func whoamiCommand() *command.Command {
	return &command.Command{Name: "whoami", Group: groupSession, Summary: "show who you are at the plane", Flags: command.JSONFlags(false),
		Run: func(ctx context.Context, c *command.Call) error {
			return onPlane(c, func(p *planeclient.Client) error {
				w, err := p.Whoami(ctx)
				if err != nil {
					return err
				}
				if c.WantsJSON() {
					w.Schema = wire.SchemaWhoami
					return c.Print(w)
				}
				what := w.Role
				if len(w.Scopes) > 0 {
					what = "scopes " + strings.Join(w.Scopes, ",")
				}
				until := ""
				if w.ExpiresAt != nil {
					until = ", until " + w.ExpiresAt.Local().Format(time.DateTime)
				}
				_, err = c.Stdout.Printf("%s %s (%s) at %s%s\n", w.Kind, w.Name, what, p.URL(), until)
				return err
			})
		}}
}

func logoutCommand() *command.Command {
	return &command.Command{Name: "logout", Group: groupSession, Summary: "log out of the plane",
		Run: func(ctx context.Context, c *command.Call) error {
			if operator.GlobalsOf(c).TokenFile != "" {
				return fault.Usagef("--token-file selects an automation token, not a login session").WithHint("fleet token rm removes a token")
			}
			p, err := operator.CurrentPlane(c)
			if err != nil {
				return err
			}
			// If the plane does not answer, the login session is still removed from this computer.
			_, client, err := operator.Connect(c)
			var told error
			if err == nil {
				told = client.Logout(ctx)
				client.Close()
			}
			if err := p.Logout(); err != nil {
				return err
			}
			forget(ctx, c, p.URL())
			var f *fault.Error
			if errors.As(told, &f) && f.Exit == fault.Unreachable {
				return fault.New(f.Exit, f.Code, "logged out on this computer, but not at the plane: %w", told).
					WithHint("the login session expires at the plane within 12 hours")
			}
			return nil
		}}
}
