package people

import (
	"context"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
)

func logoutCommand() *command.Command {
	return command.WithJSONDone(&command.Command{
		SkipsSlowSetup: true,
		Name:           "logout",
		Summary:        "log out of the plane",
		Help: `fleet revokes all login sessions that this workstation opened at the plane, including their
browser sessions. If the plane does not confirm this, the command fails. fleet then stops using
those sessions, and keeps them only so that the next fleet logout can retry.`,
		Run: factory.AdaptRun(runLogout),
	})
}

func runLogout(ctx context.Context, c *factory.Call) error {
	if c.Factory.Identity.HasAutomationToken() {
		return fault.Usagef("--token-file selects an automation token, not a login session").WithHint("fleet token rm removes a token")
	}

	plane, err := c.Factory.Plane()
	if err != nil {
		return err
	}

	if err := plane.Login().LogOutLocally(ctx); err != nil {
		return err
	}

	sharedErr := closeSharedConnections(ctx, c, plane.URL())
	if err := plane.Login().RevokeOldSessions(ctx, c.Factory.AnonymousClient); err != nil {
		f := fault.Of(err)
		return fault.New(f.ExitStatus, f.Code, "logged out on this workstation, but not at the plane: %w", err).
			WithHint("the login session stays valid for up to 12 hours; to revoke it, run fleet logout again")
	}

	if sharedErr != nil {
		return fault.New(fault.Failure, fault.CodeFailure, "logged out, but cannot close the shared SSH connections: %w", sharedErr).WithHint("fleet mux stop")
	}

	return nil
}

// closeSharedConnections closes any shared SSH connections to the given plane's machines.
func closeSharedConnections(ctx context.Context, c *factory.Call, plane string) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()

	o, err := mux.OptionsOf(c)
	if err != nil {
		return nil // without these options, no command can have shared a connection
	}

	_, err = mux.AskAll(ctx, o, mux.Hello{Op: mux.OpForget, PlaneURL: plane})
	return err
}
