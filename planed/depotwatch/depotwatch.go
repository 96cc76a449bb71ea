// Package depotwatch follows the health of the depot service on the plane's own host.
//
// # Invariants
//
//   - It connects only to one UNIX socket. The plane therefore learns no address, and opens no network connection (R18).
//   - It takes only a number and two flags from the depot, which cannot put text into a notification.
//   - A depot is down only after every probe for a minute has failed, so a restart or an upgrade raises nothing. It counts
//     probes instead of time, so a suspended host raises nothing either.
//   - A depot that does not run is down only while its unit is enabled.
//
// The package must not link the depot's code.
package depotwatch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/handover"
)

const (
	probeInterval     = 10 * time.Second
	probeTimeout      = 8 * time.Second
	downAfterFailures = 7
	maxResponseBytes  = 4 << 10
	unitName          = "depotd.service"
)

// Watch probes the depot. It is safe for concurrent use.
type Watch struct {
	root     string
	ask      func(context.Context) (wire.DepotSpace, error)
	failures int // in a row; only Run uses it
	health   atomic.Pointer[wire.DepotHealth]
}

// New returns a Watch for the host whose file system is at root.
func New(root string) *Watch {
	socket := filepath.Join(root, handover.DepotHealthSocketPath)
	return &Watch{root: root, ask: func(ctx context.Context) (wire.DepotSpace, error) { return askDepot(ctx, socket) }}
}

// Health returns nil if the host has no depot, or nothing is known about it. A nil Watch has none.
func (w *Watch) Health() *wire.DepotHealth {
	if w == nil {
		return nil
	}
	return w.health.Load()
}

// Run probes until ctx ends.
func (w *Watch) Run(ctx context.Context) {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()

	for {
		w.probe(ctx)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (w *Watch) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	space, err := w.ask(ctx)
	hasNoSocket := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
	isStopped := hasNoSocket || errors.Is(err, syscall.ECONNREFUSED)
	switch {
	case err == nil:
		w.reset(&wire.DepotHealth{DepotSpace: space})
	case hasNoSocket && w.isUnitRunning(): // such as a custom unit without a runtime directory
		w.reset(nil)
	case isStopped && !w.isUnitEnabled():
		w.reset(nil)
	case isStopped:
		w.recordFailure(wire.DepotStopped)
	default:
		w.recordFailure(wire.DepotUnresponsive)
	}
}

func (w *Watch) reset(health *wire.DepotHealth) {
	w.failures = 0
	w.health.Store(health)
}

// recordFailure keeps the last known space, so that a full depot does not seem to recover by failing.
func (w *Watch) recordFailure(failure string) {
	w.failures++
	if w.failures < downAfterFailures {
		return
	}

	health := wire.DepotHealth{Failure: failure}
	if last := w.Health(); last != nil {
		health.DepotSpace = last.DepotSpace
	}
	w.health.Store(&health)
}

// isUnitEnabled reads the links that systemctl enable and systemctl mask create.
func (w *Watch) isUnitEnabled() bool {
	units := filepath.Join(w.root, "etc/systemd/system")
	if target, _ := os.Readlink(filepath.Join(units, unitName)); target == os.DevNull {
		return false
	}

	_, err := os.Stat(filepath.Join(units, "multi-user.target.wants", unitName))
	return err == nil
}

// isUnitRunning looks for the link that systemd keeps for each running unit.
func (w *Watch) isUnitRunning() bool {
	_, err := os.Lstat(filepath.Join(w.root, "run/systemd/units/invocation:"+unitName))
	return err == nil
}

func askDepot(ctx context.Context, socket string) (wire.DepotSpace, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://depot/healthz", nil)
	if err != nil {
		return wire.DepotSpace{}, err
	}

	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
		DisableKeepAlives:      true,
		MaxResponseHeaderBytes: maxResponseBytes,
	}
	response, err := transport.RoundTrip(request)
	if err != nil {
		return wire.DepotSpace{}, err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return wire.DepotSpace{}, fmt.Errorf("the depot responded with status %d", response.StatusCode)
	}
	return parseSpace(response.Body)
}

func parseSpace(body io.Reader) (space wire.DepotSpace, err error) {
	err = json.NewDecoder(io.LimitReader(body, maxResponseBytes)).Decode(&space)
	space.UsedPercent = min(max(space.UsedPercent, 0), 100)
	return space, err
}
