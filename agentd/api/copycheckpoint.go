package api

import (
	"net/http"
	"slices"
	"sync"

	"fleet.example/fleet/core/protocol/filecopy"
	"fleet.example/fleet/core/protocol/wire"
)

// maxCheckpoints limits how many copies the agent remembers.
const maxCheckpoints = 256

// checkpointCache remembers how far the latest attempt of each recent group got, for clients that lost the connection first.
// It includes finished copies, because their result can be lost too. It also remembers any copy whose flush has failed.
type checkpointCache struct {
	mu     sync.Mutex
	recent []keyedCheckpoint // oldest first
}

type keyedCheckpoint struct {
	key string // see scopedCopyKey
	filecopy.Checkpoint
	flushErr error
}

// set replaces a copy's checkpoint. An empty checkpoint removes it.
func (c *checkpointCache) set(key string, checkpoint filecopy.Checkpoint) {
	c.put(keyedCheckpoint{key: key, Checkpoint: checkpoint})
}

// markFlushFailed records that a copy must not be retried. See filecopy.Receiver.FlushError.
func (c *checkpointCache) markFlushFailed(key string, flushErr error) {
	c.put(keyedCheckpoint{key: key, flushErr: flushErr})
}

func (c *checkpointCache) put(latest keyedCheckpoint) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.recent = slices.DeleteFunc(c.recent, func(k keyedCheckpoint) bool { return k.key == latest.key })
	if latest.NextItem != "" || latest.flushErr != nil {
		c.recent = append(c.recent, latest)
	}
	if len(c.recent) > maxCheckpoints {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
}

func (c *checkpointCache) get(key string) keyedCheckpoint {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, k := range c.recent {
		if k.key == key {
			return k
		}
	}
	return keyedCheckpoint{}
}

// serveCopyCheckpoint serves wire.TreeCheckpoint.
func (s *Server) serveCopyCheckpoint(w http.ResponseWriter, key string) error {
	n, err := s.copies.beginAttempt(key, func() {}) // waits for the previous attempt's last flush
	if err != nil {
		return newStatusError(http.StatusTooManyRequests, wire.CodeBusy, err.Error())
	}
	defer s.copies.finish(key, n)

	if conn, err := upgradeToCopy(w, copyResponseHeaders{checkpoint: s.copies.checkpoints.get(key).Checkpoint}); err == nil {
		conn.Close()
	}
	return nil
}
