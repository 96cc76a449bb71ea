package agent

import (
	"testing"
	"testing/synctest"

	"fleet.example/fleet/agentd/order"
	"fleet.example/fleet/core/protocol/orderformat"
)

// A client takes an empty recipient for a sign that the agent is too old for orders.
func TestEarlyRequestWaitsForJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tried := make(chan struct{})
		a := &Agent{journalOpenTried: tried}
		answer := make(chan string, 1)
		go func() { answer <- a.orderEncryptionKey() }()
		synctest.Wait()
		a.orderRunner.Store(&order.Runner{Gate: &order.Gate{AudienceKey: orderformat.AudienceKey{EncryptionKey: "key"}}})
		close(tried)
		if got := <-answer; got != "key" {
			t.Errorf("the recipient is %q", got)
		}
	})
}
