package notify

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/planed/store"
)

func isNewOwner(e wire.AuditEntry) bool {
	setsRole := e.Action == "person.create" || e.Action == "person.role"
	return setsRole && e.Detail["role"] == wire.RoleOwner
}

// queueNewOwner leaves out the plane's first user, who is setting it up.
func (n *Notifier) queueNewOwner(ctx context.Context, e wire.AuditEntry) error {
	name := strings.TrimPrefix(e.Subject, "person:")
	by, isUser := strings.CutPrefix(cmp.Or(e.Detail["invited_by"], e.Actor), "person:")
	if !isUser {
		users, _, err := n.Store.Persons(ctx, time.Now())
		isEarlier := func(p store.PersonInfo) bool { return p.Name != name && !p.CreatedAt.After(e.At.Add(time.Millisecond)) }
		if err != nil || !slices.ContainsFunc(users, isEarlier) {
			return err
		}
		by = "the server's administrator"
	}

	n.enqueue(queuedEvent{Event: wire.NotifyNewOwner, At: e.At.Time, Summary: fmt.Sprintf("%s made %s an owner of the plane", by, name)})
	return nil
}
