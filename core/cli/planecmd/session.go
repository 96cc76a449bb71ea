package planecmd

import (
	"context"
	"errors"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

func whoamiCommand() *command.Command {
	return &command.Command{Name: "whoami", Summary: "show who you are at the plane", Flags: command.JSONFlags(false),
		Run: func(ctx context.Context, c *command.Call) error {
			return ask.OnPlane(c, func(p *planeclient.Client) error {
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
	return &command.Command{Name: "logout", Summary: "log out of the plane",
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
