package cli

import _ "embed"

// Examples holds the examples for each command's help text. See command.App.Examples for the format.
//
//go:embed examples.txt
var Examples string
