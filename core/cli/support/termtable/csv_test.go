package termtable

import (
	"strings"
	"testing"
)

func TestCSVCellNeverBecomesFormula(t *testing.T) {
	var got strings.Builder
	err := WriteCSV(&got, [][]string{{"web-1", "=1+1", " @SUM(A1)", "a;-2", "x,y", ""}})
	if want := `web-1,'=1+1,' @SUM(A1),a;'-2,"x,y",` + "\n"; err != nil || got.String() != want {
		t.Errorf("got %q, %v", &got, err)
	}
}
