// Package receipt remembers the latest receipt from a plane (see wire.HeaderReceipt), so that the plane can notice when
// its store has gone back in time. Agents and workstations both use it.
//
// Losing a receipt only loses evidence, so the package reports no errors and flushes nothing. It must not interpret a receipt.
package receipt

import (
	"net/http"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/durable"
)

const saveInterval = 5 * time.Minute

// Keeper holds one plane's receipt. It is safe for concurrent use. A nil Keeper does nothing.
type Keeper struct {
	path string

	mu               sync.Mutex
	latestReceipt    string
	lastSavedReceipt string
	savedAt          time.Time
	isSaveDue        bool
}

// Open reads the receipt in the file at path, if there is one.
func Open(path string) *Keeper {
	k := &Keeper{path: path, latestReceipt: wire.NoReceipt}
	if text, err := durable.ReadPrivate(path, wire.ReceiptLen); err == nil && isReceipt(string(text)) {
		k.latestReceipt = string(text)
	}
	k.lastSavedReceipt = k.latestReceipt
	return k
}

// isReceipt keeps a faulty plane from choosing a value that net/http would refuse to send.
func isReceipt(text string) bool {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	return len(text) == wire.ReceiptLen && strings.Trim(text, alphabet) == ""
}

// AddToRequest adds the receipt to the header of a request.
func (k *Keeper) AddToRequest(request http.Header) {
	if k == nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	request.Set(wire.HeaderReceipt, k.latestReceipt)
}

// UpdateFromResponse keeps the receipt in the header of a response, if there is one. It does not use the disk.
func (k *Keeper) UpdateFromResponse(response http.Header) {
	text := response.Get(wire.HeaderReceipt)
	if k == nil || !isReceipt(text) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.latestReceipt = text
	k.isSaveDue = time.Since(k.savedAt) >= saveInterval
}

// SaveIfDue calls Save if a receipt arrived at least five minutes after the previous write.
func (k *Keeper) SaveIfDue() {
	if k == nil {
		return
	}
	k.mu.Lock()
	isDue := k.isSaveDue
	k.mu.Unlock()
	if isDue {
		k.Save()
	}
}

// Save writes the receipt if it has changed.
func (k *Keeper) Save() {
	if k == nil {
		return
	}

	k.mu.Lock()
	text, changed := k.latestReceipt, k.latestReceipt != k.lastSavedReceipt
	k.lastSavedReceipt = k.latestReceipt
	k.savedAt = time.Now()
	k.isSaveDue = false
	k.mu.Unlock()

	if !changed {
		return
	}

	// All receipts have one length. Without O_TRUNC, a concurrent command never finds the file empty.
	file, err := os.OpenFile(k.path, os.O_WRONLY|os.O_CREATE|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0o600)
	if err != nil {
		return
	}
	defer file.Close()

	file.WriteString(text)
	file.Truncate(wire.ReceiptLen)
}
