//! All methods of [`Redlock`](crate::Redlock), in the groups that its documentation shows.

// The documentation shows the groups of methods in the order of these modules.
mod handles;

mod low_level;

mod operator;

mod health;

mod hidden;

use crate::error::Error;
use crate::names::Resource;

fn name_of<R>(resource: R) -> Result<Resource, Error>
where
    R: TryInto<Resource, Error: Into<Error>>,
{
    resource.try_into().map_err(Into::into)
}

fn names_of<R>(resources: impl IntoIterator<Item = R>) -> Result<Vec<Resource>, Error>
where
    R: TryInto<Resource, Error: Into<Error>>,
{
    resources.into_iter().map(name_of).collect()
}
