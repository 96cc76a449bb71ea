package session

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/protocol/wire"
)

func TestEndedOrderBlocksNoSessionWhileItsHostExits(t *testing.T) {
	id := wire.NewSessionID()
	m := &Manager{SessionsDir: t.TempDir(), exclusiveOrder: &exclusiveOrder{id, "reboot"}}
	dir := filepath.Join(m.SessionsDir, id)
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	lock, err := os.Create(filepath.Join(dir, shim.LockFile))
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	if _, refused := errors.AsType[*ExclusiveOrderError](m.checkOrClaimExclusive(wire.NewSessionID(), Order{})); !refused {
		t.Fatal("a session can start while the order runs")
	}
	if err := os.WriteFile(filepath.Join(dir, shim.ExitFile), []byte("{}"), 0o600); err != nil {
		t.Fatal(err)
	}

	if err := m.checkOrClaimExclusive(wire.NewSessionID(), Order{}); err != nil {
		t.Errorf("no session can start after the order has ended: %v", err)
	}
}
