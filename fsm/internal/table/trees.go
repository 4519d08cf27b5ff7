package table

import (
	"cmp"

	"github.com/tidwall/btree"
)

// Tree and Map are interfaces for the sake of build time. The compiler makes all methods of a generic
// B-tree anew in each package that uses a type with such a field, which takes seconds for fsm.State.

// A Tree is a set of items in order.
type Tree[T any] interface {
	Get(like T) (T, bool)
	GetAt(index int) (T, bool)
	Set(item T) (replaced T, ok bool)
	Delete(like T) (T, bool)
	Min() (T, bool)
	Len() int
	Items() []T
	Scan(see func(T) bool)
	Ascend(from T, see func(T) bool)
	Copy() Tree[T] // which shares its nodes until one of the two is changed
}

// NewTree makes a Tree that is not safe for concurrent changes.
func NewTree[T any](before func(a, b T) bool) Tree[T] {
	return tree[T]{btree.NewBTreeGOptions(before, btree.Options{NoLocks: true})}
}

type tree[T any] struct{ *btree.BTreeG[T] }

func (t tree[T]) Copy() Tree[T] { return tree[T]{t.BTreeG.Copy()} }

// A Map keeps values in the order of their keys.
type Map[K cmp.Ordered, V any] interface {
	Get(key K) (V, bool)
	Set(key K, value V) (replaced V, ok bool)
	Delete(key K) (V, bool)
	Min() (K, V, bool)
	Len() int
	Keys() []K
	Values() []V
	Scan(see func(K, V) bool)
	Ascend(from K, see func(K, V) bool)
	Copy() Map[K, V] // which shares its nodes until one of the two is changed
}

// NewMap makes a Map that is not safe for concurrent changes.
func NewMap[K cmp.Ordered, V any]() Map[K, V] { return treeMap[K, V]{btree.NewMap[K, V](0)} }

type treeMap[K cmp.Ordered, V any] struct{ *btree.Map[K, V] }

func (m treeMap[K, V]) Copy() Map[K, V] { return treeMap[K, V]{m.Map.Copy()} }
