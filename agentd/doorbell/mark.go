package doorbell

import (
	"os"
	"path/filepath"
)

// noConnectionFile is how the process of an order calls Keeper.OnNoConnection.
const noConnectionFile = "no-connection"

// MarkNoConnection records that a relay or a transfer got no connection. dir is the agent's data or runtime directory.
func MarkNoConnection(dir string) {
	os.WriteFile(filepath.Join(dir, noConnectionFile), nil, 0o600) // the next attempt tries again
}

// TakeMark calls OnNoConnection if a process has marked one of the directories since the last call.
func (k *Keeper) TakeMark(dirs ...string) {
	for _, dir := range dirs {
		if os.Remove(filepath.Join(dir, noConnectionFile)) == nil {
			k.OnNoConnection()
		}
	}
}
