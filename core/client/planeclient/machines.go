package planeclient

import (
	"context"
	"errors"
	"net/url"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

// Admit registers a machine with the plane.
func (c *Client) Admit(ctx context.Context, r wire.AdmitRequest) (wire.AdmitAnswer, error) {
	path := wire.PathMachines
	if r.NeedsFreeName {
		path += "?" + wire.QueryFreeName + "=true"
	}
	return c.request[wire.AdmitAnswer](ctx, "POST", path, r)
}

func machinePath(id string) string { return wire.PathMachines + "/" + url.PathEscape(id) }

// requestMachine sends a request about one machine and returns the machine. It refuses a response about
// another machine, because fleet could otherwise run the person's next command on that machine.
func (c *Client) requestMachine(ctx context.Context, method, id, action string, in any) (wire.Machine, error) {
	m, err := c.request[wire.Machine](ctx, method, machinePath(id)+action, in)
	return m, c.checkMachineIDMatches(id, m.ID, err)
}

func (c *Client) checkMachineIDMatches(asked, got string, err error) error {
	gone, ok := errors.AsType[*MachineDeletedError](err)
	if ok { // verify the ID in a "deleted" error too, because that error makes fleet remove a link
		got = gone.Deleted.Machine
	}
	namesMachine := err == nil || gone != nil
	if namesMachine && got != asked {
		err = fault.New(fault.Unreachable, "not_a_plane", "the response from the plane %s is about machine %s, not %s", c.url, got, asked)
	}
	return err
}

// Machine returns one machine by its ID. If the machine was deleted, the error wraps a
// *MachineDeletedError.
func (c *Client) Machine(ctx context.Context, id string) (wire.Machine, error) {
	return c.requestMachine(ctx, "GET", id, "", nil)
}

// MachineAndPollInterval is like Machine, but also returns the time between the machine's polls for orders. That is 0 if it waits
// for its next check-in, and without Options.Interactive.
func (c *Client) MachineAndPollInterval(ctx context.Context, id string) (m wire.Machine, pollInterval time.Duration, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.sendWithRelogin(ctx, "GET", machinePath(id), nil)
	if err == nil {
		pollInterval, _ = time.ParseDuration(resp.Header.Get(wire.HeaderPolling) + "s")
		err = c.decode(ctx, resp, maxResponseBytes, &m)
	}
	return m, pollInterval, c.checkMachineIDMatches(id, m.ID, err)
}

// Rename sets the display name of a machine.
func (c *Client) Rename(ctx context.Context, id, name string) (wire.Machine, error) {
	return c.requestMachine(ctx, "POST", id, "/rename", wire.RenameRequest{Name: name})
}

// UpdateLabels sets and removes labels of a machine.
func (c *Client) UpdateLabels(ctx context.Context, id string, r wire.LabelRequest) (wire.Machine, error) {
	return c.requestMachine(ctx, "POST", id, "/labels", r)
}

// QueueMachineRequest queues a request for a machine. The plane delivers it at the machine's next check-in. `kind` is one of the
// wire.Request constants.
func (c *Client) QueueMachineRequest(ctx context.Context, id, kind string) (wire.Machine, error) {
	return c.requestMachine(ctx, "POST", id, "/requests", wire.AskRequest{Kind: kind})
}

// RequestLogUpload asks a machine to upload the last lines of its log.
func (c *Client) RequestLogUpload(ctx context.Context, id string, lines int) (wire.Machine, error) {
	return c.requestMachine(ctx, "POST", id, "/requests", wire.AskRequest{Kind: wire.RequestLogs, LogLines: lines})
}

// LastUploadedLog returns the machine's most recently uploaded log.
func (c *Client) LastUploadedLog(ctx context.Context, id string) (wire.Log, error) {
	log, err := c.request[wire.Log](ctx, "GET", machinePath(id)+"/log", nil)
	return log, c.checkMachineIDMatches(id, log.MachineID, err)
}

// RequestCredentialRotation asks a machine to rotate its credential. If a rotation request is already pending, the plane
// keeps it. If the credential is younger than olderThan, the plane stores no request. `kind` is "bearer" or
// "mtls", or "" to keep the current credential kind.
func (c *Client) RequestCredentialRotation(ctx context.Context, id string, olderThan time.Duration, kind string) (wire.Machine, error) {
	return c.requestMachine(ctx, "POST", id, "/requests", wire.AskRequest{Kind: wire.ScopeRotate, RotateOlderThanS: olderThan.Seconds(), CredentialKind: kind})
}

// Delete deletes a machine. The plane no longer accepts the machine's credential. The machine can
// be admitted again.
func (c *Client) Delete(ctx context.Context, id string) (wire.DeleteAnswer, error) {
	a, err := c.request[wire.DeleteAnswer](ctx, "DELETE", machinePath(id), nil)
	return a, c.checkMachineIDMatches(id, a.Machine, err)
}

// TransferMachine changes a machine's owner.
func (c *Client) TransferMachine(ctx context.Context, id string, r wire.TransferRequest) (wire.Machine, error) {
	m, err := c.requestSigned[wire.Machine](ctx, "POST", machinePath(id)+"/transfer", r)
	return m, c.checkMachineIDMatches(id, m.ID, err)
}
