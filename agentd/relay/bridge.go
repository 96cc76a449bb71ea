package relay

import (
	"bufio"
	"context"
	"errors"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/socket"
)

const (
	bridgeCheckInterval = 2 * time.Second
	// extraBridgeIdleTime exceeds the time for which a client keeps a stream in stock.
	extraBridgeIdleTime = 2 * time.Minute
)

// BridgeMain is the gateway of an account that uses no sudo, and returns the exit code. Like sshd, it knows sockets by their
// paths, because one connection can serve several agents. Unlike sshd, it checks who listens there. It ends with its input,
// because an SSH server may refuse signals.
func BridgeMain(stderr io.Writer, data, role string) int {
	// One thread that polls needs a third less CPU time than several that wake each other.
	runtime.GOMAXPROCS(1)
	in, out := pollable(syscall.Stdin), pollable(syscall.Stdout)
	config := announceGateway(out, stderr)
	if config == nil {
		return exitGatewayFailed
	}

	var use bridgeUse
	s := &server{config: config, acceptsPaths: true, beginUse: use.begin}
	s.dialAgent = func(ctx context.Context, path string) (net.Conn, error) {
		defer use.begin()()
		return socket.DialPrivate(ctx, path)
	}
	if role == wire.BridgeMain {
		s.handleSession = func(request ssh.NewChannel) { s.serveExecSession(request, os.Environ()) }
	}

	ctx, ended := context.WithCancel(context.Background())
	go func() { // this goroutine ends with the process at the latest
		defer ended()
		s.serve(ctx, stdio{io.NopCloser(bufio.NewReaderSize(in, 128<<10)), out})
	}()
	use.awaitUnneeded(ctx, data, role)
	return 0
}

func pollable(fd int) *os.File {
	syscall.SetNonblock(fd, true) // after a failure, the file merely blocks its thread
	return os.NewFile(uintptr(fd), "stdio")
}

// bridgeUse tracks the streams of a bridge.
type bridgeUse struct {
	streams sync.RWMutex
	wasUsed atomic.Bool
}

func (u *bridgeUse) begin() (done func()) {
	u.streams.RLock()
	u.wasUsed.Store(true)
	return u.streams.RUnlock
}

// awaitUnneeded returns once the agent was uninstalled, or an extra bridge has been idle for a while. No stream is in use then,
// and none can begin. It also returns when ctx ends.
func (u *bridgeUse) awaitUnneeded(ctx context.Context, data, role string) {
	usedAt, installedAt := time.Now(), time.Now()
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(bridgeCheckInterval):
		}

		if _, err := os.Lstat(filepath.Join(data, "current")); !errors.Is(err, fs.ErrNotExist) {
			installedAt = time.Now()
		}
		if u.wasUsed.Swap(false) || !u.streams.TryLock() {
			usedAt = time.Now()
			continue
		}

		isUninstalled := time.Since(installedAt) >= 2*bridgeCheckInterval // an update may remove the link for a moment
		isIdleExtra := role == wire.BridgeExtra && time.Since(usedAt) > extraBridgeIdleTime
		if isUninstalled || isIdleExtra {
			return
		}
		u.streams.Unlock()
	}
}
