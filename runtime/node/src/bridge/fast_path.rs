//! Fast-path functions that bypass the `napi` wrappers, whose overhead exceeds the cost of the most
//! common commands.
//!
//! This requires raw N-API calls, and therefore `unsafe`. Safety rests on one invariant: the
//! environment and the values that Node passes to a function are valid until that function returns.
//! [`Arguments`] exists only for that time.

use std::array::from_fn;
use std::ptr::{from_ref, null_mut};

use napi::bindgen_prelude::{FromNapiValue, ToNapiValue, Unknown};
use napi::{Env, JsError, check_status, sys};

use crate::bridge::js_values::{CodedError, Data, INLINE_BYTES, ReturnValue, read_inline};
use crate::presence_handles::{Handle, with_handle};

/// A fast-path function. Its first JavaScript argument is the number of the handle.
pub(crate) type FastPath = fn(&Handle, &Arguments) -> Result<ReturnValue, CodedError>;

/// The arguments of a call. Missing ones are `undefined`.
pub(crate) struct Arguments {
    env: sys::napi_env,
    values: [sys::napi_value; 5],
}

impl Arguments {
    /// Borrows the first `N` keys and values. Short strings stay where Node wrote them, as moving
    /// them doubles the cost.
    #[inline]
    pub(crate) fn with_bytes<const N: usize, R>(
        &self,
        action: impl FnOnce([&[u8]; N]) -> Result<R, CodedError>,
    ) -> Result<R, CodedError> {
        let (mut buffers, mut lengths) = ([[0; INLINE_BYTES]; N], [0; N]);
        for at in 0..N {
            // SAFETY: the call has not returned.
            let Some(length) =
                (unsafe { read_inline(self.env, self.values[at + 1], &mut buffers[at]) })
            else {
                let all = (1..=N)
                    .map(|index| self.data(index))
                    .collect::<Result<Vec<_>, _>>()?;
                return action(from_fn(|at| &*all[at]));
            };
            lengths[at] = length;
        }
        action(from_fn(|at| &buffers[at][..lengths[at]]))
    }

    #[inline]
    pub(crate) fn data(&self, index: usize) -> Result<Data, CodedError> {
        self.get(index)
    }

    pub(crate) fn integer(&self, index: usize) -> Result<i64, CodedError> {
        self.get(index)
    }

    #[inline]
    fn get<T: FromNapiValue>(&self, index: usize) -> Result<T, CodedError> {
        // SAFETY: the call has not returned, and the conversion checks the type.
        let value = unsafe { T::from_napi_value(self.env, self.values[index]) };
        value.map_err(|error| conversion_error(&error))
    }
}

/// Creates the JavaScript function for `fast_path`.
pub(crate) fn create_function<'env>(
    env: &'env Env,
    fast_path: &'static FastPath,
) -> napi::Result<Unknown<'env>> {
    let (mut function, data) = (null_mut(), from_ref(fast_path).cast_mut().cast());
    // SAFETY: `env` is the caller's. `data` is `'static`, and only `trampoline` reads it.
    unsafe {
        check_status!(sys::napi_create_function(
            env.raw(),
            c"".as_ptr(),
            0,
            Some(trampoline),
            data,
            &raw mut function
        ))?;
        Unknown::from_napi_value(env.raw(), function)
    }
}

unsafe extern "C" fn trampoline(
    env: sys::napi_env,
    info: sys::napi_callback_info,
) -> sys::napi_value {
    let (mut arguments, mut data) = (
        Arguments {
            env,
            values: [null_mut(); 5],
        },
        null_mut(),
    );
    let mut count = arguments.values.len();
    // SAFETY: Node writes exactly `count` values, and the `data` that `create_function` gave it.
    let status = unsafe {
        sys::napi_get_cb_info(
            env,
            info,
            &raw mut count,
            arguments.values.as_mut_ptr(),
            null_mut(),
            &raw mut data,
        )
    };
    let result = check_status!(status).map_err(|error| conversion_error(&error));
    let result = result.and_then(|()| {
        // SAFETY: the call above has succeeded, so `data` is that of `create_function`.
        let fast_path = unsafe { *data.cast::<FastPath>() };
        with_handle(arguments.get(0)?, |handle| fast_path(handle, &arguments))
    });
    // SAFETY: the call has not returned.
    unsafe {
        result
            .and_then(|value| {
                ReturnValue::to_napi_value(env, value).map_err(|error| conversion_error(&error))
            })
            .unwrap_or_else(|failure| {
                JsError::from(failure).throw_into(env);
                null_mut()
            })
    }
}

#[cold]
fn conversion_error(error: &napi::Error) -> CodedError {
    CodedError::new(error.status.as_ref().to_owned(), error.reason.clone())
}
