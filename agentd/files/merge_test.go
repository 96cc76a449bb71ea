package files

import "testing"

func TestMergeIgnoresByteOrderMark(t *testing.T) {
	if got, err := parseObject([]byte("\ufeff{\"a\":1}\r\n")); err != nil || len(got) != 1 {
		t.Errorf("parseObject: got %v, error %v; want 1 entry and no error", got, err)
	}
}
