package batch

import (
	"encoding/json"
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"testing"

	"fleet.example/fleet/core/client/planeclient"
	"fleet.example/fleet/core/protocol/machinekey"
	"fleet.example/fleet/core/protocol/orderformat"
	"fleet.example/fleet/core/protocol/wire"
)

// clientOfPlane returns a client of a plane that gives the same response to every request.
func clientOfPlane[T wire.Orders | wire.OrderRecord | wire.ReleaseReport | wire.Machines | wire.Machine](t *testing.T, response T) *planeclient.Client {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set(wire.HeaderLevel, wire.CurrentLevel.String())
		json.NewEncoder(w).Encode(response)
	}))
	t.Cleanup(server.Close)

	roots := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	client, err := planeclient.New(planeclient.Options{URL: server.URL, RootsPEM: string(roots)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func TestEveryQueryVerifiesResults(t *testing.T) { // R48
	r := newResults(t)
	r.must(r.plane.MachineKeys().SaveSigningKey(r.machine, r.key.Public()))
	for key, want := range map[*machinekey.Key]bool{r.key: true, r.other: false} {
		rows := []wire.OrderRecord{{Machine: r.machine, ID: "a", State: wire.OrderDone, Exit: new(0), ResultProof: r.proof(key, "a", orderformat.ResultTicket{}, 0)}}
		got := map[string]wire.OrderRecord{}
		lists := NewVerifyingClient(r.plane, clientOfPlane(t, wire.Orders{Schema: wire.SchemaOrders, Orders: rows}))
		all, err := lists.Orders(t.Context(), wire.OrderFilter{})
		r.must(err)
		got["Orders"] = all[0]
		r.must(lists.EachOrder(t.Context(), wire.OrderFilter{}, func(o wire.OrderRecord, _ int) error {
			got["EachOrder"] = o
			return nil
		}))

		single := NewVerifyingClient(r.plane, clientOfPlane(t, rows[0]))
		got["Order"], err = single.Order(t.Context(), r.machine, "a")
		r.must(err)
		got["CancelOrder"], err = single.CancelOrder(t.Context(), r.machine, "a")
		r.must(err)
		report := wire.ReleaseReport{Latest: []wire.ReleaseMark{}, Machines: []wire.ReleaseMachine{{Orders: rows, RepeatInstallOrders: rows}}}
		report, err = NewVerifyingClient(r.plane, clientOfPlane(t, report)).ReleaseReport(t.Context())
		r.must(err)
		got["Releases"], got["Repeats"] = report.Machines[0].Orders[0], report.Machines[0].RepeatInstallOrders[0]
		for query, o := range got {
			if o.Succeeded() != want {
				t.Errorf("%s: got state %s, want success %t", query, o.State, want)
			}
		}
	}
}
