// Package lasting runs all that the manual presents as lasting through each passing fault, with real nodes behind
// a proxy. A cell of the table is one subject, at one moment, in one disturbance. In each cell the subject must go on,
// or end with an error that names the cause. The subjects record which of the two it is.
//
//	make lasting
//	make lasting TESTFLAGS='-v -run TestTable/frozen/Run'
//
// It needs Linux, Python, Node.js and a JDK.
package lasting
