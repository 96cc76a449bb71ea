package api

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestForwardLimitCountsOnlyOpenConnections(t *testing.T) {
	var s Server
	request := httptest.NewRequest(http.MethodGet, "/", nil)
	request.Header.Set("Upgrade", wire.UpgradeForward)

	var closeLast func()
	for i := range maxForwards {
		done, err := s.reserveForwardSlot(httptest.NewRecorder(), request)
		if err != nil {
			t.Fatalf("connection %d: %v", i+1, err)
		}
		closeLast = done
	}

	if _, err := s.reserveForwardSlot(httptest.NewRecorder(), request); err == nil {
		t.Fatal("a connection beyond the limit was accepted")
	}

	closeLast()
	if _, err := s.reserveForwardSlot(httptest.NewRecorder(), request); err != nil {
		t.Errorf("after one connection closed: %v", err)
	}
}
