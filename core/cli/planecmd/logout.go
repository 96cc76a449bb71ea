package planecmd

import (
	"context"
	"errors"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/operator"
)

func logoutCommand() *command.Command {
	return &command.Command{Name: "logout", Summary: "log out of the plane", Run: runLogout}
}

func runLogout(ctx context.Context, c *command.Call) error {
	if operator.GlobalsOf(c).TokenFile != "" {
		return fault.Usagef("--token-file selects an automation token, not a login session").WithHint("fleet token rm removes a token")
	}
	plane, err := operator.CurrentPlane(c)
	if err != nil {
		return err
	}

	// If the plane does not answer, the login session is still removed from this computer.
	planeErr := logOutAtPlane(ctx, c)
	if err := plane.Logout(); err != nil {
		return err
	}
	closeSharedConnections(ctx, c, plane.URL())

	var f *fault.Error
	if errors.As(planeErr, &f) && f.Exit == fault.Unreachable {
		return fault.New(f.Exit, f.Code, "logged out on this computer, but not at the plane: %w", planeErr).
			WithHint("the login session expires at the plane within 12 hours")
	}
	return nil
}

// logOutAtPlane ends the login session at the plane. It does nothing if this computer has no usable session.
func logOutAtPlane(ctx context.Context, c *command.Call) error {
	_, client, err := operator.Connect(c)
	if err != nil {
		return nil
	}
	defer client.Close()
	return client.Logout(ctx)
}

// closeSharedConnections closes any shared SSH connections to the given plane's machines.
func closeSharedConnections(ctx context.Context, c *command.Call, plane string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	o, err := mux.OptionsOf(c)
	if err != nil {
		return
	}
	if s, err := mux.Running(ctx, o); s != nil && err == nil {
		s.AskAsIs(ctx, mux.Hello{Op: mux.OpForget, Plane: plane})
	}
}
