package table

import (
	"cmp"

	"github.com/tidwall/btree"
)

// Tree and Map wrap the B-trees of tidwall/btree. They are interfaces only to save build time. If fsm.State had fields
// of the generic B-tree types, the compiler would instantiate all their methods again in each package that uses
// fsm.State, which takes seconds.

// defaultDegree lets the library choose the size of a B-tree's nodes.
const defaultDegree = 0

// A Tree is a sorted set of items. Get and Delete find the item that sorts equal to their argument. Scan and Ascend
// call visit in ascending order until it returns false.
type Tree[T any] interface {
	Get(like T) (T, bool)
	GetAt(index int) (T, bool) // returns the item at this position in the order, counting from 0
	Set(item T) (replaced T, ok bool)
	Delete(like T) (T, bool)
	Min() (T, bool)
	Len() int
	Items() []T
	Scan(visit func(T) bool)
	Ascend(from T, visit func(T) bool)
	Copy() Tree[T] // the copy shares the tree's nodes until either of the two is changed
}

// NewTree returns an empty Tree that is sorted by less. It is not safe for concurrent changes.
func NewTree[T any](less func(a, b T) bool) Tree[T] {
	return tree[T]{btree.NewBTreeGOptions(less, btree.Options{NoLocks: true})}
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
	Scan(visit func(K, V) bool)
	Ascend(from K, visit func(K, V) bool)
	Copy() Map[K, V] // the copy shares the map's nodes until either of the two is changed
}

// NewMap returns an empty Map. It is not safe for concurrent changes.
func NewMap[K cmp.Ordered, V any]() Map[K, V] {
	return treeMap[K, V]{btree.NewMap[K, V](defaultDegree)}
}

type treeMap[K cmp.Ordered, V any] struct{ *btree.Map[K, V] }

func (m treeMap[K, V]) Copy() Map[K, V] { return treeMap[K, V]{m.Map.Copy()} }
