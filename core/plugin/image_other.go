//go:build !linux || portable

package plugin

import (
	"errors"
	"io"
)

func copyToSealedMemfd(io.Reader, string) (*execCopy, error) { return nil, errors.ErrUnsupported }
