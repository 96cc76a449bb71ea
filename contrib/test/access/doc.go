// Package access has the model test of limited keys (R37, R46).
//
// It draws a key with random limits, and lets it sign random orders, member lists, additions and entries. Two machines and a
// member's workstation judge them with the product's code. The model knows the limits only as the words that a user has typed.
// It requires that exactly the orders inside them start, that no document changes anything, and that no work of the key starts
// after its removal.
package access
