package sdk

import (
	"errors"
	"io/fs"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// A vendor's plugin does not have to use ErrorToWire, so ErrorFromWire must shorten and escape the text itself.
func TestErrorOfPluginIsShortAndHasNoControlCharacters(t *testing.T) {
	err := ErrorFromWire(status.Error(codes.NotFound, "a\x1b[31mb\u009b\u202ec\r\n\té€ d\r\x7f"))
	if want := `a\x1b[31mb\u009b\u202ec` + "\n\té€ d" + `\r\x7f`; err.Error() != want || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%q, want %q", err, want)
	}
	if n := len(ErrorFromWire(status.Error(codes.Unknown, strings.Repeat("x", 1<<20))).Error()); n > maxErrorText {
		t.Errorf("the text has %d bytes", n)
	}
}
