package planeclient

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

const oneID, otherID = "m_aaaaaaaaaaaaaaaaaaaaaaaaaa", "m_bbbbbbbbbbbbbbbbbbbbbbbbbb"

// A compromised plane must not be able to make fleet act on a machine that the person did not name. It must also not
// be able to inject commands into fleet's hints, because people copy and run them.
func TestResponseAboutAnotherMachineIsRefused(t *testing.T) {
	for _, id := range []string{otherID, "m_x; reboot"} {
		c := client(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			fmt.Fprintf(w, `{"id":%[1]q,"machine":%[1]q,"status":"admitted","schema":%[2]q,"machines":[{"id":"m_x; reboot"}]}`, id, wire.SchemaMachines)
		})

		for name, do := range map[string]func(context.Context) error{
			"show":   func(ctx context.Context) error { _, err := c.Machine(ctx, oneID); return err },
			"rename": func(ctx context.Context) error { _, err := c.Rename(ctx, oneID, "web"); return err },
			"delete": func(ctx context.Context) error { _, err := c.Delete(ctx, oneID); return err },
			"transfer": func(ctx context.Context) error {
				_, err := c.TransferMachine(ctx, oneID, wire.TransferRequest{ToOwner: "mo"})
				return err
			},
			"list": func(ctx context.Context) error { _, err := c.Machines(ctx, wire.MachineFilter{}); return err },
		} {
			if err := do(t.Context()); fault.Of(err) == nil || fault.Of(err).Code != "not_a_plane" {
				t.Errorf("%s: response about another machine: got %q, error %v; want not_a_plane", name, id, err)
			}
		}
	}
}

// `fleet delete` removes the link of a machine that the plane reports as deleted. The client must therefore refuse a
// report that names any machine other than the requested one.
func TestDeletionOfAnotherMachineIsRefused(t *testing.T) {
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusGone)
		fmt.Fprintf(w, `{"error":{"code":"deleted","deleted":{"machine":%q}}}`, otherID)
	})

	var gone *MachineDeletedError
	if _, err := c.Machine(t.Context(), oneID); errors.As(err, &gone) || fault.Of(err).Code != "not_a_plane" {
		t.Errorf("Machine: got %v, want not_a_plane rather than a deletion", err)
	}

	if _, err := c.Machine(t.Context(), otherID); !errors.As(err, &gone) {
		t.Errorf("Machine: got %v, want a deletion", err)
	}
}
