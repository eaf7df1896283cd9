//! Checks at compile time that a stored call goes to a service that its sender has declared.
//!
//! An outbox lists its receivers in its type. Generated code implements a trait for each method's ID, which calls
//! already carry for `reply_to`.
//!
//! The impls for handles and for tuples are only known not to overlap in the crate that defines [`Handle`].

use std::fmt::Debug;

use super::handle::Handle;

/// The services that an `Outbox` or a `JobQueue` can send calls to.
///
/// This is a generated handle type such as `MailHandle`, a tuple of up to six of them, or `()`. Like a handle
/// parameter, each one declares a dependency on the module that provides its service.
#[diagnostic::on_unimplemented(message = "`{Self}` is not a generated handle or a tuple of handles")]
pub trait Receivers: Debug + Clone + Send + Sync + 'static {
    #[doc(hidden)]
    fn declare(services: &mut Vec<&'static str>);
}

/// Implemented by a generated handle for each method of its service that can be the target of a stored call.
pub trait HasMethod<const METHOD: u32> {}

/// Implemented by the [`Receivers`] that include the service of a `Call`.
///
/// `Position` is inferred. It only keeps the impls for the elements of a tuple from overlapping.
#[diagnostic::on_unimplemented(
    message = "this call goes to a service that has not been declared as a receiver",
    label = "the declared receivers are `{Self}`",
    note = "add the service's handle to the parameter's type, as in `Outbox<MailHandle>` or `JobQueue<(MailHandle, \
         SmsHandle)>`"
)]
pub trait Receives<const METHOD: u32, Position> {}

/// The position of the receiver in a tuple.
#[derive(Debug)]
pub struct TupleIndex<const INDEX: usize>;

/// The position for an untyped call, whose receiver is checked when the call is sent.
#[derive(Debug)]
pub struct Unchecked;

#[diagnostic::do_not_recommend]
impl<R> Receives<0, Unchecked> for R {}

impl<H: Handle + Debug> Receivers for H {
    fn declare(services: &mut Vec<&'static str>) {
        services.push(H::SERVICE);
    }
}

#[diagnostic::do_not_recommend]
impl<H: HasMethod<METHOD>, const METHOD: u32> Receives<METHOD, ()> for H {}

impl Receivers for () {
    fn declare(_: &mut Vec<&'static str>) {}
}

// No real method has this ID. Without a second impl to choose from, the compiler would infer that every call to a plain
// `Outbox` is untyped, and report a mismatch between two numbers instead of the missing receiver.
impl HasMethod<1> for () {}

macro_rules! tuple {
    ($($index:literal $handle:ident),*) => {
        impl<$($handle: Receivers),*> Receivers for ($($handle,)*) {
            fn declare(services: &mut Vec<&'static str>) {
                $($handle::declare(services);)*
            }
        }

        tuple!(@elements [$($handle),*] $($index $handle),*);
    };
    (@elements $all:tt $($index:literal $handle:ident),*) => {
        $(tuple!(@element $all $index $handle);)*
    };
    (@element [$($all:ident),*] $index:literal $handle:ident) => {
        #[diagnostic::do_not_recommend]
        impl<$($all,)* const METHOD: u32> Receives<METHOD, TupleIndex<$index>> for ($($all,)*)
        where
            $handle: HasMethod<METHOD>,
        {
        }
    };
}

tuple!(0 A, 1 B);
tuple!(0 A, 1 B, 2 C);
tuple!(0 A, 1 B, 2 C, 3 D);
tuple!(0 A, 1 B, 2 C, 3 D, 4 E);
tuple!(0 A, 1 B, 2 C, 3 D, 4 E, 5 F);
