//! Lets other crates call private methods, without showing these in the documentation of their types.

/// Declares a trait whose methods call the type's own methods of the same names. Generic parameters are in square
/// brackets.
macro_rules! methods {
    (
        $name:ident for $type:ty;
        $(fn $method:ident $([$($generics:tt)+])? ($($argument:ident: $of:ty),* $(,)?) $(-> $result:ty)?;)+
    ) => {
        #[allow(missing_docs, reason = "the type's own methods are documented")]
        #[allow(clippy::return_self_not_must_use, reason = "the macro can't tell which these are")]
        pub trait $name: Sized {
            $(fn $method $(<$($generics)+>)? ($($argument: $of),*) $(-> $result)?;)+
        }

        // A method that the type does not have would call itself.
        #[deny(unconditional_recursion)]
        impl $name for $type {
            $(fn $method $(<$($generics)+>)? ($($argument: $of),*) $(-> $result)? {
                Self::$method($($argument),*)
            })+
        }
    };
}

pub(crate) use methods;
