package checkinterval

import (
	"bytes"
	"context"
	"errors"
	"io/fs"

	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/textfile"
)

// FileUpdater returns an UpdateFunc that stores the Pacer's state in a file. No other process may write that file.
func FileUpdater(path string) UpdateFunc {
	return func(_ context.Context, change func([]byte) ([]byte, error)) error {
		old, err := textfile.ReadDecoded(path, maxRecord)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		next, err := change(old)
		if err != nil || bytes.Equal(old, next) {
			return err
		}
		return durable.WriteFile(path, next, 0o600)
	}
}
