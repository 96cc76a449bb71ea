package notify

import (
	"encoding/json"
	"errors"
	"io/fs"

	"fleet.example/fleet/core/durable"
)

// state is the content of Config.File.
type state struct {
	Reported map[string]trouble `json:"reported"` // by machine ID
	Audit    uint64             `json:"audit"`    // the last audit entry that was read
	Orders   []endedOrder       `json:"orders"`
}

// maxState is the maximum size of the state file, in bytes. A million absent machines need 33 MB.
const maxState = 512 << 20

// load reads the state file. head is the number of the last audit entry. Without a usable file, the Notifier
// reports all current conditions, but skips orders that have already ended.
func (n *Notifier) load(head uint64) {
	b, err := durable.ReadPrivate(n.File, maxState)
	if err == nil {
		err = json.Unmarshal(b, &n.state)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			n.Log.Warn("cannot read which notifications were sent; some will be sent again", "file", n.File, "error", err.Error())
		}
		n.state, n.changed = state{Audit: head}, true
	}
	if n.state.Reported == nil {
		n.state.Reported = map[string]trouble{}
	}
	n.state.Audit = min(n.state.Audit, head) // a restore shortens the audit log
}

// save writes the file if the state has changed. After a failure, the next round tries again.
func (n *Notifier) save() {
	if !n.changed {
		return
	}
	b, err := json.Marshal(n.state)
	if err == nil {
		err = durable.WriteFile(n.File, b, 0o600)
	}
	if n.changed = err != nil; n.changed {
		n.Log.Warn("cannot record which notifications were sent", "error", err.Error())
	}
}
