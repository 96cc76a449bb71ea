package relay

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"fleet.example/fleet/core/protocol/wire"
)

func TestBridgeEndsOnlyWhenUnneeded(t *testing.T) {
	const never = time.Hour
	for _, tt := range []struct {
		name, role   string
		installed    bool
		streamLasts  time.Duration
		wantEndAfter time.Duration
	}{
		{"idle", wire.BridgeMain, true, 0, never},
		{"idle extra", wire.BridgeExtra, true, 0, extraBridgeIdleTime},
		{"extra with a stream", wire.BridgeExtra, true, 10 * time.Minute, 10*time.Minute + extraBridgeIdleTime},
		{"uninstalled", wire.BridgeMain, false, 0, 2 * bridgeCheckInterval},
		{"uninstalled with a stream", wire.BridgeMain, false, 10 * time.Minute, 10 * time.Minute},
	} {
		t.Run(tt.name, func(t *testing.T) {
			data := t.TempDir()
			if tt.installed {
				if err := os.Symlink("versions/1", filepath.Join(data, "current")); err != nil {
					t.Fatal(err)
				}
			}

			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), never)
				defer cancel()

				var use bridgeUse
				began := time.Now()
				time.AfterFunc(tt.streamLasts, use.begin())
				use.awaitUnneeded(ctx, data, tt.role)
				if got := time.Since(began); got < tt.wantEndAfter || got > tt.wantEndAfter+2*bridgeCheckInterval {
					t.Errorf("the bridge ended after %v, want %v", got, tt.wantEndAfter)
				}
			})
		})
	}
}
