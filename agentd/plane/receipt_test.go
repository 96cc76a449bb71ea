package plane

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/agentd/credential"
	"fleet.example/fleet/core/client/receipt"
	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyNewConnectionAddsReceiptToShortCheckIn(t *testing.T) { // R45
	const machine = "m_1234"
	issued := strings.Repeat("r", wire.ReceiptLen)
	presented := make(chan string, 10)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		presented <- r.Header.Get(wire.HeaderReceipt)
		if r.Header.Get(wire.HeaderReceipt) != "" {
			w.Header().Set(wire.HeaderReceipt, issued)
		}
		json.NewEncoder(w).Encode(wire.CheckAnswer{MachineID: machine, SupportsShortForm: true})
	}))
	defer server.Close()

	file := filepath.Join(t.TempDir(), "receipt")
	client := NewWithTransport(new(http.Transport), credential.PlaneConfig{URL: server.URL}, nil)
	client.RollbackReceipts = receipt.Open(file)

	check := func(when string, want ...string) {
		t.Helper()
		if _, err := client.CheckIn(t.Context(), credential.Credential{MachineID: machine}, wire.CheckInHeader{AgentRunID: "a", Seq: 1}, nil); err != nil {
			t.Fatal(err)
		}

		var got []string
		for len(presented) > 0 {
			got = append(got, <-presented)
		}

		if !slices.Equal(got, want) {
			t.Errorf("%s, the requests present %q, want %q", when, got, want)
		}
		client.RollbackReceipts.SaveIfDue()
	}

	check("at first", wire.NoReceipt)
	if saved, _ := os.ReadFile(file); string(saved) != issued {
		t.Errorf("the file contains %q, want the receipt", saved)
	}

	os.Remove(file)
	check("on an open connection", "")
	if _, err := os.Stat(file); err == nil {
		t.Error("an unchanged check-in wrote to the disk")
	}

	client.http.CloseIdleConnections()
	check("after the connection broke", "", issued)
	client.Close()
	check("after a sleep", issued)
}
