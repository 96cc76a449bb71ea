package plugin

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"sync"

	"fleet.example/fleet/core/system/rmtree"
	"fleet.example/fleet/plugins/sdk"
)

// AcquireTransport returns the transport plugin with this name, for one connection. th serves the plugin's calls about that
// connection until the result is closed.
func (p *Pool) AcquireTransport(ctx context.Context, name string, th sdk.TransportHost) (*Transport, error) {
	f, err := p.Catalog.findTransport(name)
	if err != nil {
		return nil, err
	}

	w, err := p.acquireWorker(ctx, f, func(w *worker) error { return w.startTransport(ctx, f, th) })
	if err != nil {
		return nil, err
	}
	if w.sharedTransportHosts == nil {
		return &Transport{Process: w.process, socketDir: w.process.runDir.path, closeFunc: sync.OnceValue(w.release)}, nil
	}

	sockets, err := os.MkdirTemp(w.process.runDir.path, "c")
	if err != nil {
		w.stopAcceptingUsers() // a cleaner of temporary files may have removed the directory, and a new process gets a new one
		return nil, errors.Join(fmt.Errorf("cannot create a directory for the plugin's sockets: %w", err), w.release())
	}

	id := rand.Text()
	w.sharedTransportHosts.byConnection.Store(id, th)
	end := func() error { return errors.Join(w.hangUpConnection(id), rmtree.Remove(sockets), w.release()) }
	return &Transport{Process: w.process, sharedConnID: id, socketDir: sockets, closeFunc: sync.OnceValue(end)}, nil
}

// startTransport starts a transport, and asks whether it can be shared. If not, th serves all of its calls.
func (w *worker) startTransport(ctx context.Context, f Candidate, th sdk.TransportHost) error {
	hosts := &transportHostRouter{}
	t, err := w.pool.Catalog.launchTransport(ctx, f, hosts)
	if err != nil {
		return err
	}

	w.process = t.Process
	asking, cancel := context.WithTimeout(ctx, t.catalog.Timeouts.withDefaults().Start)
	defer cancel()

	shared, err := sdk.RemoteShares(asking, t)
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil && shared:
		w.sharedTransportHosts = hosts
		return nil
	}

	// An older plugin does not know the call. If the plugin is broken instead, Dial reports that.
	hosts.byConnection.Store("", th)
	w.pool.mu.Lock()
	w.pool.unshareableTransports[w.key] = asking.Err() == nil && t.child.describeExit() == ""
	w.pool.mu.Unlock()

	w.stopAcceptingUsers()
	return nil
}

// hangUpConnection tells a shared transport that a connection has ended. A process that does not answer gets no new users.
func (w *worker) hangUpConnection(id string) error {
	w.sharedTransportHosts.byConnection.Delete(id)
	ctx, cancel := context.WithTimeout(context.Background(), w.process.catalog.Timeouts.withDefaults().StopGrace)
	defer cancel()
	err := sdk.RemoteHangUp(ctx, w.process.pluginConn, id)
	if err != nil {
		w.stopAcceptingUsers()
	}
	if sdk.ConnectionLost(err) {
		return nil // the connection has ended with the process
	}
	return err
}

// transportHostRouter passes each call of a transport to the TransportHost of the connection that it names. A call for a
// closed or unknown connection is refused, so a plugin gets no signature outside of a dial (R40).
type transportHostRouter struct {
	byConnection sync.Map // of sdk.TransportHost
}

func (h *transportHostRouter) hostFor(ctx context.Context) sdk.TransportHost {
	if th, ok := h.byConnection.Load(sdk.CallingConnection(ctx)); ok {
		return th.(sdk.TransportHost)
	}
	return sdk.NoTransportHost{}
}

func (h *transportHostRouter) Resolve(ctx context.Context, alias string) (sdk.Resolved, error) {
	return h.hostFor(ctx).Resolve(ctx, alias)
}

func (h *transportHostRouter) HostKeyAlgorithms(ctx context.Context, hop string) ([]string, error) {
	return h.hostFor(ctx).HostKeyAlgorithms(ctx, hop)
}

func (h *transportHostRouter) VerifyHostKey(ctx context.Context, hop string, key []byte, remote string) error {
	return h.hostFor(ctx).VerifyHostKey(ctx, hop, key, remote)
}

func (h *transportHostRouter) AgentSocket(ctx context.Context, hop string) (string, error) {
	return h.hostFor(ctx).AgentSocket(ctx, hop)
}

func (h *transportHostRouter) Progress(ctx context.Context, message string) {
	h.hostFor(ctx).Progress(ctx, message)
}

func (h *transportHostRouter) Output(ctx context.Context, data []byte) {
	h.hostFor(ctx).Output(ctx, data)
}

func (h *transportHostRouter) Lost(ctx context.Context, hop, reason string) {
	h.hostFor(ctx).Lost(ctx, hop, reason)
}
