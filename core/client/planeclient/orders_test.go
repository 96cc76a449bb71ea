package planeclient

import (
	"fmt"
	"net/http"
	"testing"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
)

func orderJSON(machine, id string) string {
	return fmt.Sprintf(`{"id":%q,"machine":%q,"state":"waiting"}`, id, machine)
}

func TestOrderIsSentAgainAfterLostAnswer(t *testing.T) {
	requests := 0
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		if requests++; requests == 1 {
			panic(http.ErrAbortHandler) // simulate a connection that breaks after the plane has stored the order
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, orderJSON(oneID, "nightly"))
	})

	o, err := c.SubmitOrder(t.Context(), &wire.OrderSubmission{MachineID: oneID, ID: "nightly"})
	if err != nil || o.answer.State != wire.OrderWaiting || requests != 2 {
		t.Errorf("%+v, %v, %d requests", o, err, requests)
	}
}

func TestAnswerAboutAnotherOrderIsRefused(t *testing.T) {
	answer := ""
	c := client(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, answer)
	})
	for _, answer = range []string{orderJSON(otherID, "nightly"), orderJSON(oneID, "weekly"), orderJSON(oneID, "x; reboot"), `{}`} {
		if _, err := c.Order(t.Context(), oneID, "nightly"); err == nil || fault.Of(err).Code != "not_a_plane" {
			t.Errorf(`%s: Order(oneID, "nightly"): got %v, want an error with code "not_a_plane"`, answer, err)
		}
	}
}

func TestOrdersOfAllPagesAreListed(t *testing.T) {
	next := map[string]string{"": "7", "7": "3", "3": ""}
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		after := r.URL.Query().Get("after")
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"schema":%q,"next":%q,"orders":[%s]}`, wire.SchemaOrders, next[after], orderJSON(oneID, "after-"+after))
	})

	all, err := c.Orders(t.Context(), wire.OrderFilter{})
	if err != nil || len(all.answer) != 3 || all.answer[2].ID != "after-3" {
		t.Errorf(`Orders: got all %+v, error %v; want 3 entries in all.answer, all.answer[2].ID = "after-3" and no error`, all, err)
	}

	for _, next["3"] = range []string{"7", "3", "8", "x"} {
		if _, err := c.Orders(t.Context(), wire.OrderFilter{}); err == nil {
			t.Errorf("page %q is accepted after page 3", next["3"])
		}
	}
}

func TestPlaneCannotSayWhoHasSignedWhat(t *testing.T) { // R52
	order := fmt.Sprintf(`{"id":"nightly","machine":%q,"state":"waiting","argv":["true"],"argv_cut":true,"signer":"dana","record":{"signer":"dana"}}`, oneID)
	c := client(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == wire.PathOrders {
			fmt.Fprintf(w, `{"schema":%q,"orders":[%s]}`, wire.SchemaOrders, order)
		} else {
			fmt.Fprint(w, order)
		}
	})

	listed, err := c.Orders(t.Context(), wire.OrderFilter{})
	if err != nil || len(listed.answer) != 1 {
		t.Fatalf("Orders: got listed %v, error %v; want 1 entry in listed.answer and no error", listed, err)
	}

	single, err := c.Order(t.Context(), oneID, "nightly")
	if err != nil {
		t.Fatal(err)
	}

	for _, o := range append(listed.answer, single.answer) {
		if o.Argv != nil || o.ArgvCut || o.SignerName != "" || o.TeamRecord != nil {
			t.Errorf("fleet believes the plane: %+v", o)
		}
	}
}
