package admin

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestCopyThatCannotStartNamesCause(t *testing.T) {
	rec := httptest.NewRecorder()
	streamHandler(func(context.Context, io.Writer) error { return errors.New("no database") })(rec, httptest.NewRequest("GET", "/backup", nil))
	if rec.Code != http.StatusInternalServerError || !strings.Contains(rec.Body.String(), "no database") {
		t.Errorf("status %d: %s", rec.Code, rec.Body)
	}
}
