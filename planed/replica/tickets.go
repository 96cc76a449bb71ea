package replica

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"maps"
	"time"
)

// ticketPeriod is how long a key is used to encrypt new TLS session tickets. The key remains valid for
// decryption for one more period.
const ticketPeriod = 12 * time.Hour

// TicketKeys shares TLS session ticket keys, so that a client can resume its session on any replica. The keys
// are random, and old ones are removed.
type TicketKeys struct {
	keyHolder    tls.Config // used only as a container for the ticket keys
	periodNumber int64
}

// Configure makes a listener use the shared keys. SetSessionTicketKeys would not work, because net/http
// copies the configuration.
func (t *TicketKeys) Configure(c *tls.Config) {
	c.WrapSession, c.UnwrapSession = t.keyHolder.EncryptTicket, t.keyHolder.DecryptTicket
}

// Rotate changes the keys if a new period has begun. The next period's key is accepted early, because the
// replicas do not all switch keys at the same instant. Calls must not overlap.
func (t *TicketKeys) Rotate(ctx context.Context, b *SharedState, now time.Time) error {
	period := now.UnixNano() / int64(ticketPeriod)
	if period == t.periodNumber {
		return nil
	}

	var keys [][32]byte
	_, err := Update(ctx, b, "tickets", func(all *map[int64][32]byte) bool {
		before := *all
		*all, keys = map[int64][32]byte{}, nil
		for _, p := range []int64{period, period + 1, period - 1} {
			key, ok := before[p]
			if !ok {
				rand.Read(key[:])
			}
			(*all)[p], keys = key, append(keys, key)
		}
		return !maps.Equal(before, *all)
	})
	if err == nil {
		t.keyHolder.SetSessionTicketKeys(keys)
		t.periodNumber = period
	}

	return err
}
